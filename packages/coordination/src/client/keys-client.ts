/** The replicated keys from outside: for processes that are none of the nodes. */
import { BusyError, type CallOptions, ConsensusError, type ReadOptions } from 'zlayer-consensus';
import { type ClientOptions, ConsensusClient } from 'zlayer-consensus/client';
import type { RangeRequest, RangeResponse, Request, Response } from '../core/requests.ts';
import { CompactedError, CoordinationError, type CoordinationErrorCode } from '../errors.ts';
import { Renewals } from '../lease/renewals.ts';
import { CLIENT_PORTS, type Ports } from '../system/system-ports.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { WatchedRevision, WatchRequest } from '../watch/watcher.ts';
import type { KeysAccess } from './access.ts';
import { ChangeQueue } from './change-queue.ts';
import { clientRanges } from './client-ranges.ts';
import { Config, type ConfigSchema, parserOf } from './config.ts';
import { Keys } from './keys.ts';
import type { Contender } from './lock-queues.ts';
import { pause, RETRY_MS } from './persist.ts';
import type { ClientCall, WatchedPiece } from './serve-clients.ts';

/** Nobody could answer a question, or take it, but somebody may later. */
const PASSING: ReadonlySet<string> = new Set([
  'TIMEOUT',
  'UNREACHABLE',
  'NOT_LEADER',
  'NO_CLUSTER',
  'QUORUM_NOT_ENOUGH',
  'INDETERMINATE',
  'BUSY',
]);

const PAUSE_MS = 100;

/** A node answers after half of it, if nothing happened. */
const WAIT_MS = 20_000;

/** Each is a call that waits, and a connection has 4,096 of these: the renewals of leases need some, too. */
const WATCHES_MAX = 3000;

/**
 * The same as `Coordination`, over a client. A `watch` without `fromRevision` begins when a node has answered: what is
 * written at the same time may come before.
 *
 * @example
 * ```ts
 * const keys = new KeysClient({ endpoints: ['10.0.0.1:9000', '10.0.0.2:9000'], authToken });
 * await keys.lock('nightly report', {}, async ({ token, signal }) => await writeReport({ token, signal }));
 * await keys.close();
 * ```
 */
export class KeysClient extends Keys {
  readonly client: ConsensusClient<Request, Response>;
  readonly #ports: Ports;
  readonly #closing = new AbortController();

  constructor(options: ClientOptions<Request, Response>) {
    const { clock = CLIENT_PORTS.clock, timers = CLIENT_PORTS.timers, random = CLIENT_PORTS.random } = options;
    const client = new ConsensusClient<Request, Response>(options);
    const ports = { clock, timers, random };
    super(accessOf(client, ports), ports);
    this.client = client;
    this.#ports = ports;
  }

  /** As that of a node: always current, as far as the cluster could tell this process: see `error` and `staleMs`. */
  async config<T>(key: string, schema: ConfigSchema<T>, options?: CallOptions): Promise<Config<T>> {
    const parse = parserOf(schema);
    const request = { type: 'range', key: Buffer.from(key) } as const;
    let newest: Pick<RangeResponse, 'revision' | 'keyValues'> = await this.access.range(request, options);
    const { clock, timers } = this.#ports;
    const { signal } = this.#closing;
    /** Set from a failure of the loop below until it has read the key again. */
    let failure: { readonly error: Error; readonly currentAtMs: number } | null = null;
    const config = new Config({
      newestRevision: () => newest.revision,
      read: () => newest.keyValues[0],
      // It is shown each change.
      readAt: () => null,
      parse,
      freshness: () =>
        failure === null ? this.freshness() : { staleMs: clock.nowMs() - failure.currentAtMs, error: failure.error },
    });
    // Retries every failure until the client is closed: even a rejected credential may be replaced.
    const follow = async (): Promise<void> => {
      for (let isCurrent = true; !signal.aborted; isCurrent = false) {
        try {
          if (!isCurrent) {
            newest = await this.access.look(request, signal);
            failure = null;
            config.refresh();
          }
          const changes = this.access.watch({ key: request.key, fromRevision: newest.revision + 1 }, { signal });
          for await (const { revision, events } of changes) {
            newest = { revision, keyValues: events.flatMap((event) => (event.type === 'put' ? [event.keyValue] : [])) };
            config.refresh();
          }
        } catch (error) {
          const currentAtMs: number = clock.nowMs() - config.staleMs;
          failure = { error: error instanceof Error ? error : new Error(String(error)), currentAtMs };
          if (!(error instanceof CompactedError)) {
            await pause({ signal, timers }, RETRY_MS);
          }
        }
      }
    };
    void follow();
    return config;
  }

  /** Gives back what this process holds: signals are aborted, tasks have 10 seconds to end, and others take over at once. */
  async close(): Promise<void> {
    await this.holdings.end(this.#ports);
    this.#closing.abort();
    await this.client.close();
  }
}

function accessOf(client: ConsensusClient<Request, Response>, ports: Ports): KeysAccess {
  const ranges = clientRanges(client, ports.timers);
  const changes = new ChangeQueue((request) => translated(client.propose(request)), ports.timers);
  const propose = (request: Request, options: CallOptions): Promise<Response> => {
    // A deadline, a signal or a trace of its own can't be shared.
    const isPlain = Object.keys(options).length === 0 && client.tracing === null;
    if (isPlain && (request.type === 'put' || request.type === 'delete')) {
      return changes.propose(request);
    }
    changes.flush();
    return translated(client.propose(request, options));
  };
  const ask = <T>(call: ClientCall, options: CallOptions): Promise<T> =>
    translated(client.call<T>(call, { ...options, isLongPoll: call.type === 'watch' }));
  const range = (request: RangeRequest, options?: ReadOptions): Promise<RangeResponse> =>
    translated(ranges(request, options));
  const renew = (leases: readonly bigint[], options: CallOptions): Promise<readonly bigint[] | null> =>
    ask({ type: 'renew', leases }, options);
  const wait: Wait = (call, signal) => lasting(ports, signal, (options) => ask(call, options));
  const watches = { count: 0 };
  return {
    renewals: new Renewals({ ...ports, node: { propose }, leaseClock: { renew } }),
    queues: { whenFirst: (contender) => whenFirst(wait, contender) },
    freshness: () => client.freshness(),
    propose,
    range,
    // Not stale: after a reconnect, a node that is behind would show something older than what was shown.
    look: (request, signal) => lasting(ports, signal, (options) => range(request, options)),
    watch: (request, options) => {
      // Asked at once, not when the first value is.
      const from =
        request.fromRevision ?? wait<number>({ type: 'revision' }, options.signal).then((newest) => newest + 1);
      Promise.resolve(from).catch(() => undefined);
      return counted(watches, watch(wait, request, from, options));
    },
  };
}

type Wait = <T>(call: ClientCall, signal: AbortSignal | undefined) => Promise<T>;

async function whenFirst(wait: Wait, { prefix, key, signal }: Contender): Promise<number> {
  for (;;) {
    const token = await wait<number | null>({ type: 'when-first', prefix, key }, signal);
    if (token !== null) {
      return token;
    }
  }
}

async function* counted<T>(watches: { count: number }, values: AsyncIterable<T>): AsyncGenerator<T, void, undefined> {
  if (watches.count >= WATCHES_MAX) {
    throw new BusyError('WATCHES_MAX', `this client has ${WATCHES_MAX} watches: watch a prefix, or use another client`);
  }
  watches.count += 1;
  try {
    yield* values;
  } finally {
    watches.count -= 1;
  }
}

async function* watch(
  wait: Wait,
  request: WatchRequest,
  from: number | Promise<number>,
  { signal }: WatchOptions,
): AsyncGenerator<WatchedRevision, void, undefined> {
  try {
    for (let fromRevision = await from; ; ) {
      const call = { type: 'watch', request: { ...request, fromRevision } } as const;
      const { revisions, nextRevision } = await wait<WatchedPiece>(call, signal);
      for (const revision of revisions) {
        signal?.throwIfAborted();
        yield revision;
      }
      fromRevision = nextRevision;
    }
  } catch (error) {
    if (signal?.aborted !== true) {
      throw error;
    }
  }
}

/** Goes on until the signal while nobody answers: there may be no leader, or no way to the nodes, for a while. */
async function lasting<T>(
  { timers }: Ports,
  signal: AbortSignal | undefined,
  attempt: (options: CallOptions) => Promise<T>,
): Promise<T> {
  for (;;) {
    signal?.throwIfAborted();
    try {
      return await attempt({ signal, timeoutMs: WAIT_MS });
    } catch (error) {
      const isStopping = error instanceof CoordinationError && error.code === 'CLOSED';
      const mayPass = ConsensusError.is(error) ? PASSING.has(error.code) : isStopping;
      if (!mayPass) {
        throw error;
      }
    }
    await pause({ timers, signal }, PAUSE_MS);
  }
}

/** What the application of a node threw comes as what it was. */
async function translated<T>(answer: Promise<T>): Promise<T> {
  try {
    return await answer;
  } catch (error) {
    const { thrown } = error as {
      readonly thrown?: { name: string; message: string; fields: Record<string, unknown> };
    };
    if (thrown?.name !== 'CoordinationError') {
      throw error;
    }
    const { code, compactRevision } = thrown.fields;
    throw code === 'COMPACTED' && typeof compactRevision === 'number'
      ? new CompactedError(compactRevision - 1, compactRevision)
      : new CoordinationError(code as CoordinationErrorCode, thrown.message);
  }
}
