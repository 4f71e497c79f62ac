/**
 * The application's proxy for a host that runs on a consensus thread (host-handlers.ts). That thread keeps sending
 * heartbeats and replicating entries while a statement blocks this one. It never waits synchronously for this thread, so
 * the synchronous methods of the proxy cannot deadlock.
 */
import {
  BusyError,
  type CallOptions,
  type ConsensusConfig,
  ConsensusError,
  type NodeEvent,
  type NodeId,
  resolveConfig,
  StoppedError,
} from 'zlayer-consensus';
import { checkOptions, Events, SIGNAL } from 'zlayer-consensus/toolkit';
import type { GroupName, Host, HostNode, HostOptions, OpenOptions, ReplicaInfo } from 'zlayer-groups';
import type { Database } from '../database/database.ts';
import { deserializeMetrics } from '../node/thread/database-node.ts';
import { type ApplicationSide, startThread, type Thread } from '../node/thread/start-thread.ts';
import {
  type Call,
  type CallSettings,
  deserializeError,
  type Handlers,
  type SerializedError,
} from '../node/thread/thread-rpc.ts';
import { WAITING_DEFAULT } from '../replica/waiting-transaction.ts';
import type { UserCode } from '../sql/user-code.ts';
import type { RunRequest, ThreadHostOptions } from './host-handlers.ts';
import { TenantFile } from './tenant-file.ts';
import type { TenantHost } from './tenant-handle.ts';
import { scrubTenant } from './tenant-scrub.ts';
import { TenantState } from './tenant-state.ts';

type Limit = CallOptions & { readonly timeoutMs: number };

/** The part of a `sqliteKind` that the proxy needs. */
export interface TenantKind {
  readonly code: UserCode;
  /** Returns the size limit of a tenant, which may be `Infinity`. */
  readonly maxBytesOf: (tenant: string) => number;
  open(replica: ReplicaInfo & { readonly local: TenantHost }, limit: Limit): Promise<Database>;
}

export interface ProxyOptions extends Omit<HostOptions, 'kinds'> {
  readonly kinds: Readonly<Record<string, TenantKind>>;
}

type PublicHost = Omit<Host, 'parts' | 'openWith' | 'localReplica'>;

/** Starts a host on a consensus thread. Tests replace `start` in order to inspect the host. */
export async function startHostThread(
  options: ProxyOptions,
  start: typeof startThread = startThread,
): Promise<PublicHost> {
  const { kinds, ...others } = options;
  const sent: ThreadHostOptions = { ...others, kindNames: Object.keys(kinds) };
  const proxy: HostProxy = new HostProxy(options, () => thread);
  const thread: Thread = start('host', sent, proxy);
  await thread.started;
  return publicHostOf(proxy, thread, options);
}

class HostProxy implements ApplicationSide {
  readonly events = new Events();
  readonly stopping = new AbortController();
  hasExited = false;
  readonly #hostId: NodeId;
  readonly #config: ConsensusConfig;
  readonly #kinds: ProxyOptions['kinds'];
  readonly #thread: () => Thread;
  /** The awake databases, by wake ID. */
  readonly #states = new Map<number, TenantState>();
  /** The function that makes an attempt, for each call that the host is routing. */
  readonly #attempts = new Map<number, (timeoutMs: number, replica: ReplicaInfo) => Promise<void>>();
  /** The number of those calls for each tenant that has any. */
  readonly #callCounts = new Map<string, number>();
  #lastId = 0;
  /** Changes whenever a replica may have been deleted or moved. */
  #catalogueVersion = 0;

  constructor({ id, config, kinds }: ProxyOptions, thread: () => Thread) {
    this.#hostId = id;
    this.#config = resolveConfig(config);
    this.#kinds = kinds;
    this.#thread = thread;
  }

  readonly handlers: Handlers = {
    openState: (signal, wakeId: number, replica: ReplicaInfo, identity: never[]) => {
      const call: Call = (name, args, settings) => this.#thread().call('callReplica', [wakeId, name, args], settings);
      const maxBytes = this.#kindOf(replica).maxBytesOf(replica.key);
      const state = new TenantState(this.#fileOf(replica), this.#hostOf(replica), call, { maxBytes });
      this.#states.set(wakeId, state);
      return state.handlers['open']?.(signal, ...identity);
    },
    callState: (signal, wakeId: number, name: string, args: never[]) => {
      const state = this.#states.get(wakeId);
      // Closing a database also closes its snapshots.
      if (state === undefined && name !== 'closeSnapshot') {
        throw new StoppedError(this.#hostId);
      }
      return state?.handlers[name]?.(signal, ...args);
    },
    closeState: (signal, wakeId: number) => {
      const state = this.#states.get(wakeId);
      this.#states.delete(wakeId);
      return state?.handlers['close']?.(signal);
    },
    scrub: (signal, replica: ReplicaInfo, isAwake: boolean) =>
      scrubTenant(this.#fileOf(replica), isAwake, signal ?? this.stopping.signal),
    attempt: (_signal, callId: number, timeoutMs: number, replica: ReplicaInfo) =>
      this.#attempts.get(callId)?.(timeoutMs, replica),
    onCatalogueChange: () => {
      this.#catalogueVersion += 1;
    },
    emit: (_signal, event: { readonly error?: SerializedError }) =>
      // Safe: this restores the event that the host has emitted.
      this.#emit((event.error === undefined ? event : { ...event, error: deserializeError(event.error) }) as NodeEvent),
  };

  close(error: Error | null): Promise<unknown> {
    this.hasExited = true;
    this.#emit({ type: 'stopped', error });
    return Promise.all([...this.#states.values()].map(({ state }) => state.close()));
  }

  async open(name: GroupName, given: OpenOptions): Promise<Database> {
    const { signal, ...options } = checkSignal('open', given);
    return await this.#route(name, ['open', name, options], { signal }, (limit, replica) =>
      this.#kindOf(replica).open({ ...replica, local: this.#hostOf(replica) }, limit),
    );
  }

  #emit(event: NodeEvent): void {
    if (!this.stopping.signal.aborted) {
      this.events.emit(event);
    }
    if (event.type === 'stopped') {
      this.stopping.abort(event.error ?? new StoppedError(this.#hostId));
    }
  }

  /** The replica counts as present until the catalogue changes, because the host checks it before each `attempt`. */
  #hostOf(replica: ReplicaInfo): TenantHost {
    const { call, callSync } = this.#thread();
    let presentVersion = this.#catalogueVersion;
    // These calls fail only if the thread has exited, which ends all replicas.
    const send = (name: string, ...args: unknown[]): void => void call(name, args).catch(() => undefined);
    return {
      hostId: this.#hostId,
      config: this.#config,
      assertPresent: () => {
        this.stopping.signal.throwIfAborted();
        if (presentVersion !== this.#catalogueVersion) {
          callSync('assertPresent', [replica]);
          presentVersion = this.#catalogueVersion;
        }
      },
      run: async (access, { signal, timeoutMs = this.#config.proposeTimeoutMs }, attempt) => {
        // Transactions that start in one tick must also get their attempts in one, or they would not share a log entry.
        const settings = { signal, isBatched: typeof timeoutMs === 'number' };
        return await this.#route(
          replica,
          ['run', { replica, access, timeoutMs } satisfies RunRequest],
          settings,
          (limit) => {
            presentVersion = this.#catalogueVersion;
            return attempt(limit);
          },
        );
      },
      retain: () => {
        const id = this.#nextId();
        send('retain', id, replica);
        return () => send('release', id);
      },
    };
  }

  /**
   * Lets the host wake the replica and decide about retries, and makes each attempt on this thread. The host gets no result,
   * and a copy of a `ConsensusError` only if the attempt had no effect. The caller gets the originals.
   */
  #route<T>(
    { kind, key }: GroupName,
    [name, ...args]: readonly ['open' | 'run', ...unknown[]],
    settings: CallSettings,
    attempt: (limit: Limit, replica: ReplicaInfo) => Promise<T>,
  ): Promise<T> {
    const release = this.#admit(`${kind}/${key}`);
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const callId = this.#nextId();
    let latest = Promise.resolve();
    const attemptOnce = async (timeoutMs: number, replica: ReplicaInfo): Promise<void> => {
      try {
        resolve(await attempt({ signal: settings.signal, timeoutMs }, replica));
      } catch (error) {
        if (ConsensusError.is(error) && error.retry !== 'unsafe') {
          throw error;
        }
        reject(error);
      }
    };
    this.#attempts.set(callId, (timeoutMs, replica) => {
      latest = attemptOnce(timeoutMs, replica);
      return latest;
    });
    this.#thread()
      .call(name, [callId, ...args], settings)
      .finally(() => this.#attempts.delete(callId))
      // After an abort or the exit of the thread, only the attempt in flight knows whether it has written anything.
      .catch((error: unknown) =>
        latest.then(
          () => reject(error),
          (original: ConsensusError) => reject(isCopyOf(original, error) ? original : error),
        ),
      );
    return promise.finally(release);
  }

  /** Counts a call until the returned function is called. One tenant's flood must not occupy the consensus thread. */
  #admit(tenant: string): () => void {
    const counts = this.#callCounts;
    const count = (): number => counts.get(tenant) ?? 0;
    if (count() >= WAITING_DEFAULT) {
      throw new BusyError('transactions', `overloaded: ${count()} calls to this database are in flight; retry later`);
    }
    counts.set(tenant, count() + 1);
    return () => void (count() > 1 ? counts.set(tenant, count() - 1) : counts.delete(tenant));
  }

  #nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  #kindOf({ kind }: ReplicaInfo): TenantKind {
    // Safe: the host has exactly these kinds.
    return this.#kinds[kind] as TenantKind;
  }

  #fileOf(replica: ReplicaInfo): TenantFile {
    return new TenantFile(replica, this.#kindOf(replica).code);
  }
}

/** The casts to `never` are safe: each result is that of the host's method with the same name. */
function publicHostOf(proxy: HostProxy, { call, callSync }: Thread, { id, address }: ProxyOptions): PublicHost {
  const get = (target: string, name: string, ...args: unknown[]) => callSync('get', [target, name, args]) as never;
  const request = async (target: string, name: string, args: unknown[], given: CallOptions = {}) => {
    const { signal, ...options } = checkSignal(name, given);
    const isWrite = name !== 'list' && name !== 'status';
    return (await call('request', [target, name, [...args, options]], { signal, isWrite })) as never;
  };
  let closing: Promise<void> | null = null;
  const shutdown = (): Promise<void> => {
    closing ??= proxy.hasExited ? Promise.resolve() : (call('shutdown', []) as Promise<void>);
    return closing;
  };
  const node: HostNode = {
    nodeId: id,
    address,
    signal: proxy.stopping.signal,
    events: () => proxy.events.iterate(),
    metrics: () => deserializeMetrics(callSync('metrics', [])),
    health: () => get('node', 'health'),
    isLeader: () => get('node', 'isLeader'),
    leaderId: () => get('node', 'leaderId'),
    voterIds: () => get('node', 'voterIds'),
    learnerIds: () => get('node', 'learnerIds'),
    addLearner: (nodeId, at, options) => request('node', 'addLearner', [nodeId, at], options),
    addVoter: (nodeId, at, options) => request('node', 'addVoter', [nodeId, at], options),
    changeMembership: (voterIds, options) => request('node', 'changeMembership', [voterIds], options),
    removeMember: (nodeId, options) => request('node', 'removeMember', [nodeId], options),
    transferLeadership: (to, options) => request('node', 'transferLeadership', [to], options),
    acceptLogLoss: (options) => request('node', 'acceptLogLoss', [], options),
    acceptClockJump: (options) => request('node', 'acceptClockJump', [], options),
  };
  return {
    id,
    node,
    signal: node.signal,
    group() {
      throw new TypeError('all kinds of this host are databases; use `host.open`');
    },
    open: (kind, key, options = {}) => proxy.open({ kind, key }, options) as never,
    locate: (kind, key) => get('host', 'locate', kind, key),
    delete: (kind, key, options) => request('host', 'delete', [kind, key], options),
    list: (options) => request('host', 'list', [], options),
    status: (options) => request('host', 'status', [], options),
    drain: (hostId, options) => request('host', 'drain', [hostId], options),
    undrain: (hostId, options) => request('host', 'undrain', [hostId], options),
    shutdown,
    [Symbol.asyncDispose]: shutdown,
  };
}

function isCopyOf(original: ConsensusError, error: unknown): boolean {
  return ConsensusError.is(error) && error.code === original.code && error.message === original.message;
}

/** The host checks the other options. */
function checkSignal<Options extends CallOptions>(caller: string, options: Options): Options {
  const checked = typeof options === 'object' && options !== null ? { signal: options.signal } : options;
  checkOptions<CallOptions>(caller, checked, { signal: SIGNAL, timeoutMs: true });
  return options;
}
