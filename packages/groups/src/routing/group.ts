/** The handle through which the application on a host calls a group. */

import {
  type CallOptions,
  ConsensusError,
  type DeepReadonly,
  InvalidRequestError,
  type JsonValue,
  PayloadTooLargeError,
  type ReadOptions,
  type Watch,
} from 'zlayer-consensus';
import type { OperatorApi } from 'zlayer-consensus/app';
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { Codec } from 'zlayer-consensus/ports';
import {
  CALL_OPTIONS,
  Deadline,
  decodeReply,
  encodeRequest,
  type OptionRules,
  remoteCalls,
  thrownOf,
  wrapPlain,
} from 'zlayer-consensus/toolkit';
import type { GroupName } from '../catalogue/names.ts';
import type { Replica } from '../replicas/replica.ts';
import type { GroupWatches } from './group-watches.ts';
import type { Kind } from './kinds.ts';
import type { Access, Router } from './router.ts';

/** The interface of every group on a host, whatever its kind. */
export interface GroupReader<View> extends GroupName {
  /**
   * Runs a function on this host's replica, like `ConsensusNode.read`. A function cannot be sent to another host, so
   * this works only on a host that has a replica. Named queries work everywhere.
   * @throws `NO_GROUP` if the group does not exist
   * @throws NoReplicaError (`NO_REPLICA`) if this host has no replica. The error lists the addresses of the replicas.
   */
  read<T>(query: (view: DeepReadonly<View>) => T, options?: ReadOptions): Promise<T>;
}

/** The typed calls of a kind: `propose` and `query` for a `memoryKind`, `commands` and `queries` for an application. */
export type CallsOf<Of extends Kind> =
  NonNullable<Of['calls']> extends { readonly commands: infer Commands; readonly queries: infer Queries }
    ? { readonly commands: Commands; readonly queries: { readonly [Name in keyof Queries]: GroupQuery<Queries[Name]> } }
    : NonNullable<Of['calls']>;

/** A query of an application in a group. Its watch yields `undefined` while the group does not exist. */
export type GroupQuery<Query> = Query extends { readonly watch: (...args: infer Arguments) => Watch<infer Result> }
  ? ((...args: Arguments) => Promise<Result>) & { readonly watch: (...args: Arguments) => Watch<Result | undefined> }
  : Query;

/**
 * The result of `host.group`. If the kind is an application from `define`, the group also has `timers`, `effects` and
 * `deadLetters`. Like `read`, their methods work only on a host that has a replica, and never create the group.
 */
export type Group<Of extends Kind> = GroupReader<Of extends Kind<infer View> ? View : never> &
  CallsOf<Of> &
  (CallsOf<Of> extends { readonly commands: unknown } ? OperatorApi : unknown);

export interface GroupHandleDeps {
  readonly node: NodeHandle;
  readonly router: Router;
  readonly watches: GroupWatches;
  readonly codec: Codec<unknown, unknown>;
}

/** @internal */
export const READ_OPTIONS: OptionRules<ReadOptions> = { ...CALL_OPTIONS, consistency: true, maxAgeMs: true };

/** The size of the header that `wrapPlain` adds to each request. It counts towards `maxRequestBytes`. */
const HEADER_BYTES = wrapPlain(new Uint8Array(0)).byteLength;

/** A placeholder for the timeout of a relayed request. The router sets the real one for each attempt. */
const UNSET_TIMEOUT_MS = 0;

/**
 * Implements `Group`. It refers to the group only by name, so it stays valid when the group hibernates, moves or is
 * deleted. @internal
 */
export class GroupHandle implements GroupReader<unknown> {
  readonly kind: string;
  readonly key: string;
  readonly #deps: GroupHandleDeps;

  constructor({ kind, key }: GroupName, deps: GroupHandleDeps) {
    this.kind = kind;
    this.key = key;
    this.#deps = deps;
  }

  /** `remoteCalls` turns `commands.NAME(input)` into `propose`, and `queries.NAME(input)` into `query`. */
  get commands(): unknown {
    return Reflect.get(remoteCalls(this), 'commands');
  }

  get queries(): unknown {
    return Reflect.get(remoteCalls(this), 'queries');
  }

  get timers(): OperatorApi['timers'] {
    return {
      list: (options) => this.#operate(options, (api, limited) => api.timers.list(limited)),
      get: (key, options) => this.#operate(options, (api, limited) => api.timers.get(key, limited)),
      cancel: (key, options) => this.#operate(options, (api, limited) => api.timers.cancel(key, limited)),
    };
  }

  get effects(): OperatorApi['effects'] {
    return {
      list: (options) => this.#operate(options, (api, limited) => api.effects.list(limited)),
      queues: (options) => this.#operate(options, (api, limited) => api.effects.queues(limited)),
      discard: (key, options) => this.#operate(options, (api, limited) => api.effects.discard(key, limited)),
      resume: (options) => this.#operate(options, (api, limited) => api.effects.resume(limited)),
    };
  }

  get deadLetters(): OperatorApi['deadLetters'] {
    return {
      list: (options) => this.#operate(options, (api, limited) => api.deadLetters.list(limited)),
      retry: (key, options) => this.#operate(options, (api, limited) => api.deadLetters.retry(key, limited)),
      discard: (key, options) => this.#operate(options, (api, limited) => api.deadLetters.discard(key, limited)),
    };
  }

  async propose(request: unknown, options: CallOptions = {}): Promise<unknown> {
    const { node, router, codec } = this.#deps;
    const { clock, config } = node.env;
    const deadline = new Deadline(clock, options, config.proposeTimeoutMs);
    // The request is encoded before anything is awaited, because the caller may modify it. A request that cannot be
    // encoded thus also fails before the group is created.
    const bytes = codec.encodeRequest(request);
    const sizeBytes = HEADER_BYTES + bytes.byteLength;
    if (sizeBytes > config.maxRequestBytes) {
      throw new PayloadTooLargeError(sizeBytes, config.maxRequestBytes);
    }
    return await router.route(
      {
        name: this,
        access: 'write',
        local: async (replica, limit) => {
          const decoded = codec.decodeRequest(bytes);
          // `null` unless the kind checks or converts requests before they are appended.
          const preparing = replica.handle.prepareRequest(decoded);
          return await replica.node.propose(preparing === null ? decoded : await preparing, limit);
        },
        remote: {
          request: () => encodeRequest('propose', { payload: wrapPlain(bytes) }, UNSET_TIMEOUT_MS),
          decode: (response) => codec.decodeResponse(decodeReply('propose', response).result.payload),
        },
      },
      deadline,
    );
  }

  async query(query: unknown, options: ReadOptions = {}): Promise<unknown> {
    const { router, codec } = this.#deps;
    const deadline = this.#readDeadline(options);
    const { consistency = 'linearizable', maxAgeMs } = options;
    const payload = codec.encodeRequest(query);
    // Wraps an error of the application's query function, so that it looks the same as if another host had run the
    // query.
    const asRemote = (error: unknown): never => {
      const isFromLibraryOrAbort = ConsensusError.is(error) || deadline.signal?.aborted === true;
      throw isFromLibraryOrAbort ? error : new InvalidRequestError(thrownOf(error));
    };
    return await router.route(
      {
        name: this,
        access: accessOf(options),
        local: (replica, limit) =>
          unlessSealed(replica, replica.node.query(codec.decodeRequest(payload), { ...options, ...limit })).catch(
            asRemote,
          ),
        remote: {
          // Safe: a consistency level is plain data.
          request: () =>
            encodeRequest('query', { payload, consistency: consistency as JsonValue, maxAgeMs }, UNSET_TIMEOUT_MS),
          decode: (response) => codec.decodeResponse(decodeReply('query', response).result.payload),
        },
      },
      deadline,
    );
  }

  watchQuery(query: unknown, options: ReadOptions = {}): Watch<unknown> {
    return this.#deps.watches.watch(this, query, options);
  }

  async read<T>(query: (view: unknown) => T, options: ReadOptions = {}): Promise<T> {
    return await this.#deps.router.route(
      {
        name: this,
        access: accessOf(options),
        local: (replica, limit) => unlessSealed(replica, replica.node.read(query, { ...options, ...limit })),
      },
      this.#readDeadline(options),
    );
  }

  /**
   * Runs a method of `timers`, `effects` or `deadLetters` on the local replica. Even methods that write are routed as
   * reads, so that they never create the group. This is safe because the router does not retry them after an error with
   * an unknown outcome.
   */
  async #operate<T>(
    options: ReadOptions = {},
    call: (api: OperatorApi, options: CallOptions) => Promise<T>,
  ): Promise<T> {
    const { signal, timeoutMs } = options;
    const local = async (replica: Replica, limit: CallOptions): Promise<T> => {
      if (replica.handle.appStatus() === null) {
        throw new TypeError(`the kind '${this.kind}' is not an application, and has no timers or effects`);
      }
      // Safe: an application has added these members to its node.
      const api = replica.node as Replica['node'] & OperatorApi;
      return await unlessSealed(replica, call(api, { ...options, ...limit }));
    };
    const deadline = this.#readDeadline({ signal, timeoutMs });
    return await this.#deps.router.route({ name: this, access: accessOf(options), local }, deadline);
  }

  #readDeadline(options: ReadOptions): Deadline {
    const { clock, config } = this.#deps.node.env;
    return new Deadline(clock, options, config.proposeTimeoutMs, READ_OPTIONS);
  }
}

/** @internal */
export function accessOf({ consistency, maxAgeMs }: { consistency?: unknown; maxAgeMs?: unknown }): Access {
  return consistency === 'stale' && maxAgeMs === undefined ? 'stale-read' : 'read';
}

/**
 * Fails a read if the group turns out to be *sealed*: its log has the entry that closes it for deletion. Suppose that
 * host A acknowledges the deletion, and the caller then reads on host B, which has not erased its replica yet. Without
 * this check, B would return the deleted data.
 */
function unlessSealed<T>(replica: Replica, reading: Promise<T>): Promise<T> {
  return reading.finally(() => replica.assertNotSealed());
}
