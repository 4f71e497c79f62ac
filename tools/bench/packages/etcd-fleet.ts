/** Many clients of etcd's API, each with its own connection. They use `node:http2`, so that one process can run a thousand. */
import { type ClientHttp2Session, type ClientHttp2Stream, connect } from 'node:http2';
import { setTimeout as sleep } from 'node:timers/promises';
import { methodsOf } from '../../../packages/etcd/src/wire/schema.ts';

const PREFIX_BYTES = 5;
const RECONNECT_DELAY_MS = 200;

export const LEASE_TTL_S = 10;

export interface FleetClientOptions {
  readonly addresses: readonly string[];
  /** The index of the first address to use. */
  readonly member: number;
  /** The range to watch. Every revision must have one event in it. */
  readonly range: { readonly key: Uint8Array; readonly rangeEnd: Uint8Array };
  /** The last revision before the watch. */
  readonly revision: bigint;
  /** The lease to keep alive, if any. */
  readonly lease?: bigint | undefined;
}

interface WatchResponse {
  readonly created: boolean;
  readonly canceled: boolean;
  readonly events: readonly { readonly kv: { readonly modRevision: bigint } }[];
}

/** Holds a watch and a lease, and resumes both on the next member when its connection or a call ends. */
export class FleetClient {
  /** The revision of the last event. */
  revision: bigint;
  /** The number of events that did not follow the previous one, and of watches that the server has cancelled. */
  gaps = 0;
  hasLostLease = false;
  isWatching = false;
  readonly #options: FleetClientOptions;
  #session: ClientHttp2Session | null = null;
  #isClosed = false;

  constructor(options: FleetClientOptions) {
    this.#options = options;
    this.revision = options.revision;
    void this.#run();
  }

  close(): void {
    this.#isClosed = true;
    this.#session?.destroy();
  }

  async #run(): Promise<void> {
    const { addresses, member } = this.#options;
    for (let attempt = member; !this.#isClosed; attempt += 1) {
      await this.#useMember(addresses[attempt % addresses.length]);
      await sleep(RECONNECT_DELAY_MS);
    }
  }

  /** Resolves when the member has failed. */
  async #useMember(address: string | undefined): Promise<void> {
    const { range, lease } = this.#options;
    const { promise: failed, resolve: fail } = Promise.withResolvers<unknown>();
    const session = connect(`http://${address}`).on('error', fail).on('goaway', fail).on('close', fail);
    this.#session = session;
    const watch = openCall(session, 'Watch.Watch', (response: WatchResponse) => this.#onWatchResponse(response), fail);
    watch({ createRequest: { ...range, startRevision: this.revision + 1n } });
    let renewing: NodeJS.Timeout | undefined;
    if (lease !== undefined) {
      const onRenewed = ({ TTL }: { readonly TTL: bigint }): void => {
        this.hasLostLease ||= TTL <= 0n;
      };
      const keepAlive = openCall(session, 'Lease.LeaseKeepAlive', onRenewed, fail);
      keepAlive({ ID: lease });
      renewing = setInterval(() => keepAlive({ ID: lease }), (1000 * LEASE_TTL_S) / 3);
    }
    await failed;
    clearInterval(renewing);
    this.isWatching = false;
    session.destroy();
  }

  #onWatchResponse({ created, canceled, events }: WatchResponse): void {
    this.isWatching ||= created;
    this.gaps += Number(canceled);
    for (const { kv } of events) {
      this.gaps += Number(kv.modRevision !== this.revision + 1n);
      this.revision = kv.modRevision;
    }
  }
}

/** Starts a bidirectional call, and returns a function that sends a message. */
function openCall<Response>(
  session: ClientHttp2Session,
  method: string,
  onMessage: (response: Response) => void,
  onEnd: (cause?: unknown) => void,
): (request: object) => void {
  const [service = '', name = ''] = method.split('.');
  const description = methodsOf(`etcdserverpb.${service}`).get(name);
  if (description === undefined) {
    throw new TypeError(`unknown method ${method}`);
  }
  const headers = { ':method': 'POST', ':path': description.path, 'content-type': 'application/grpc', te: 'trailers' };
  const stream: ClientHttp2Stream = session.request(headers).on('error', onEnd).on('end', onEnd).on('close', onEnd);
  let rest: Buffer = Buffer.alloc(0);
  stream.on('data', (chunk: Buffer) => {
    rest = rest.byteLength === 0 ? chunk : Buffer.concat([rest, chunk]);
    while (rest.byteLength >= PREFIX_BYTES && rest.byteLength >= PREFIX_BYTES + rest.readUInt32BE(1)) {
      const end = PREFIX_BYTES + rest.readUInt32BE(1);
      // Safe: the caller names the response type of the method.
      onMessage(description.response.decode(rest.subarray(PREFIX_BYTES, end)) as Response);
      rest = rest.subarray(end);
    }
  });
  return (request) => {
    const encoded = description.request.encode(request);
    const prefix = Buffer.alloc(PREFIX_BYTES);
    prefix.writeUInt32BE(encoded.byteLength, 1);
    stream.write(Buffer.concat([prefix, encoded]));
  };
}
