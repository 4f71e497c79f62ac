/** A gRPC client with plain messages that returns errors as values, so that two servers can be compared. */
import {
  type CallOptions,
  type ChannelCredentials,
  Client,
  type ClientDuplexStream,
  type ClientReadableStream,
  credentials,
  Metadata,
} from '@grpc/grpc-js';
import { type MethodDescription, methodsOf } from '../../src/wire/schema.ts';

export class ApiClient {
  readonly #client: Client;

  constructor(address: string, channel: ChannelCredentials = credentials.createInsecure()) {
    // TLS cannot use an IP address as the server name. Each client has its own connection.
    this.#client = new Client(address, channel, {
      'grpc.ssl_target_name_override': 'localhost',
      'grpc.use_local_subchannel_pool': 1,
    });
  }

  /** Calls a method such as `KV.Range`. Resolves with the response message, or with `{ code, details }`. */
  call(method: string, request: object, metadata: Metadata = new Metadata()): Promise<object> {
    return this.#call(descriptionOf(method), request, metadata);
  }

  /** Like `call`, with the metadata as HTTP headers. */
  callWithHeaders(method: string, request: object, headers: Readonly<Record<string, string>>): Promise<object> {
    return this.call(method, request, Metadata.fromHttp2Headers(headers));
  }

  /** Like `call`, with a deadline. */
  callWithDeadline(method: string, request: object, timeoutMs: number): Promise<object> {
    return this.#call(descriptionOf(method), request, new Metadata(), { deadline: Date.now() + timeoutMs });
  }

  /** Sends an empty message to a method that is not in this package's schema, such as `Maintenance/Downgrade`. */
  callUnknown(method: string): Promise<object> {
    return this.#call(
      { ...descriptionOf('Maintenance.Defragment'), path: `/etcdserverpb.${method}` },
      {},
      new Metadata(),
    );
  }

  #call(
    { path, request: sent, response: received }: MethodDescription,
    request: object,
    metadata: Metadata,
    options: CallOptions = {},
  ): Promise<object> {
    return new Promise((resolve) => {
      this.#client.makeUnaryRequest(
        path,
        sent.encode,
        received.decode,
        request,
        metadata,
        options,
        (error, response) => {
          resolve(error === null ? { ...response } : { code: error.code, details: error.details });
        },
      );
    });
  }

  /** Resolves with all messages of a response stream. */
  async callStream(method: string, request: object): Promise<readonly object[]> {
    return await this.listen(method, request).toArray();
  }

  /** Returns the response stream of a call. */
  listen(method: string, request: object, metadata: Metadata = new Metadata()): ClientReadableStream<object> {
    const { path, request: sent, response: received } = descriptionOf(method);
    return this.#client.makeServerStreamRequest(path, sent.encode, received.decode, request, metadata);
  }

  /** Starts a bidirectional streaming call. */
  openStream(method: string, metadata: Metadata = new Metadata()): ClientDuplexStream<object, object> {
    const { path, request: sent, response: received } = descriptionOf(method);
    return this.#client.makeBidiStreamRequest(path, sent.encode, received.decode, metadata);
  }

  close(): void {
    this.#client.close();
  }
}

function descriptionOf(method: string): MethodDescription {
  const [service = '', name = ''] = method.split('.');
  const area = { Lock: 'v3lockpb', Election: 'v3electionpb', Health: 'grpc.health.v1' }[service] ?? 'etcdserverpb';
  const description = methodsOf(`${area}.${service}`).get(name);
  if (description === undefined) {
    throw new TypeError(`unknown method ${method}`);
  }
  return description;
}
