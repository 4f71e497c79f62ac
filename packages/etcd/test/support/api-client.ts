/** Calls the API with plain messages, and takes refusals for answers: to ask two servers the same. */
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
    // With TLS, an address is no name that it could ask for. Each client has a connection of its own.
    this.#client = new Client(address, channel, {
      'grpc.ssl_target_name_override': 'localhost',
      'grpc.use_local_subchannel_pool': 1,
    });
  }

  /** `method`: as in `KV.Range`. Resolves with what came back: a message, or `{ code, details }`. */
  ask(method: string, request: object, metadata: Metadata = new Metadata()): Promise<object> {
    return this.#ask(descriptionOf(method), request, metadata);
  }

  /** The same, and gives up after so long. */
  askBriefly(method: string, request: object, timeoutMs: number): Promise<object> {
    return this.#ask(descriptionOf(method), request, new Metadata(), { deadline: Date.now() + timeoutMs });
  }

  /** Sends an empty message to a method that this package does not describe: `Auth/UserList`. */
  askUnknown(method: string): Promise<object> {
    return this.#ask(
      { ...descriptionOf('Maintenance.Defragment'), path: `/etcdserverpb.${method}` },
      {},
      new Metadata(),
    );
  }

  #ask(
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

  /** Resolves with all messages that answer one. */
  async askForAll(method: string, request: object): Promise<readonly object[]> {
    return await this.listen(method, request).toArray();
  }

  /** The same, as they come. */
  listen(method: string, request: object): ClientReadableStream<object> {
    const { path, request: sent, response: received } = descriptionOf(method);
    return this.#client.makeServerStreamRequest(path, sent.encode, received.decode, request);
  }

  /** Begins a call in which both sides send messages. */
  talk(method: string): ClientDuplexStream<object, object> {
    const { path, request: sent, response: received } = descriptionOf(method);
    return this.#client.makeBidiStreamRequest(path, sent.encode, received.decode);
  }

  close(): void {
    this.#client.close();
  }
}

function descriptionOf(method: string): MethodDescription {
  const [service = '', name = ''] = method.split('.');
  const area = { Lock: 'v3lockpb', Election: 'v3electionpb' }[service] ?? 'etcdserverpb';
  const description = methodsOf(`${area}.${service}`).get(name);
  if (description === undefined) {
    throw new TypeError(`there is no method ${method}`);
  }
  return description;
}
