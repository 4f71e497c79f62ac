/** Runs a host on the consensus thread, and serves the calls of its proxy (host-proxy.ts). */
import { type CallOptions, ConsensusError, StoppedError } from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import {
  type GroupName,
  type Host,
  type HostOptions,
  type Kind,
  type LocalReplica,
  type OpenOptions,
  type ReplicaContext,
  type ReplicaInfo,
  startHost,
} from 'zlayer-groups';
import { type Call, type Handlers, serializeError } from '../node/thread/thread-rpc.ts';
import { markCorrupt, TenantReplica } from './tenant-replica.ts';

/** The kinds stay on the application's thread, because they contain functions. */
export interface ThreadHostOptions extends Omit<HostOptions, 'kinds'> {
  readonly kindNames: readonly string[];
}

export interface HostThreadDeps {
  /** Calls the application's thread. */
  readonly call: Call;
  readonly register: (handlers: Handlers) => void;
  readonly onFatal: () => void;
}

/** The arguments of `LocalReplica.run`, without the function and the signal. */
export interface RunRequest {
  readonly replica: ReplicaInfo;
  readonly access: Parameters<LocalReplica['run']>[0];
  readonly timeoutMs: number;
}

/** Starts the host and registers its handlers. */
export async function serveHost({ kindNames, ...options }: ThreadHostOptions, deps: HostThreadDeps): Promise<Host> {
  const kind = serveReplicas(options.id, deps);
  const host = await startHost({ ...options, kinds: Object.fromEntries(kindNames.map((name) => [name, kind])) });
  const handle = handleOf(host.parts.node);
  handle.assertRunning();
  handle.env.events.listen((event) => {
    void deps.call('emit', ['error' in event ? { ...event, error: serializeError(event.error) } : event]);
    if (event.type === 'stopped' && event.error !== null) {
      deps.onFatal();
    }
  });
  deps.register(hostHandlers(host, deps.call));
  return host;
}

/** Returns the stand-in for every `sqliteKind`. Each wake has an ID, so that a late call never reaches a later wake. */
function serveReplicas(hostId: number, { call, register }: HostThreadDeps): Kind {
  const replicas = new Map<number, Handlers>();
  let lastWakeId = 0;
  // Before the host starts, because another host may wake a replica meanwhile.
  register({
    callReplica(signal, wakeId: number, name: string, args: never[]) {
      const handler = replicas.get(wakeId)?.[name];
      if (handler === undefined) {
        throw new StoppedError(hostId);
      }
      return handler(signal, ...args);
    },
  });
  const connect = (replica: ReplicaContext, handlers: Handlers): Call => {
    lastWakeId += 1;
    const wakeId = lastWakeId;
    return (name, args, settings) => {
      if (name === 'open') {
        replicas.set(wakeId, handlers);
        return call('openState', [wakeId, infoOf(replica), args]);
      }
      if (name === 'close') {
        replicas.delete(wakeId);
        return call('closeState', [wakeId]);
      }
      return call('callState', [wakeId, name, args], settings);
    };
  };
  return {
    instantiate: (_host, replica) => new TenantReplica(replica, (handlers) => connect(replica, handlers)).instance,
    files: {
      markCorrupt,
      // On the other thread, which alone knows when closing a descriptor would release SQLite's locks.
      async verify(replica, { isAwake, signal }) {
        await call('scrub', [infoOf(replica), isAwake], { signal }).catch((error: unknown) =>
          // Files are missing, but not corrupt, if the replica was erased before the other thread looked.
          isPresent(replica.local) ? Promise.reject(error) : null,
        );
      },
    },
  };
}

function hostHandlers(host: Host, call: Call): Handlers {
  const releases = new Map<number, () => void>();
  const reportChange = watchCatalogue(host, () => void call('onCatalogueChange', []));
  const invoke = (target: 'host' | 'node', name: string, args: readonly unknown[]): unknown =>
    Object(target === 'host' ? host : host.node)[name](...args);
  return {
    get: (_signal, ...args: Parameters<typeof invoke>) => invoke(...args),
    /** The last argument is the options. */
    async request(signal, target: 'host' | 'node', name: string, args: readonly unknown[]) {
      try {
        return await invoke(target, name, args.with(-1, { ...Object(args.at(-1)), signal }));
      } finally {
        reportChange();
      }
    },
    metrics() {
      const metrics = host.node.metrics();
      return { ...metrics, stopped: metrics.stopped && serializeError(metrics.stopped) };
    },
    open: (signal, callId: number, name: GroupName, options: OpenOptions) =>
      host
        .openWith(name, { ...options, signal }, (replica, limit) => {
          // It may have been removed while it woke.
          replica.local.assertPresent();
          return call('attempt', [callId, limit.timeoutMs, infoOf(replica)]);
        })
        .finally(reportChange),
    run: (signal, callId: number, { replica, access, timeoutMs }: RunRequest) =>
      host
        .localReplica(replica)
        .run(access, { signal, timeoutMs }, (limit: CallOptions) =>
          call('attempt', [callId, limit.timeoutMs], { isBatched: true }),
        )
        .finally(reportChange),
    assertPresent: (_signal, replica: ReplicaInfo) => host.localReplica(replica).assertPresent(),
    retain: (_signal, id: number, replica: ReplicaInfo) => void releases.set(id, host.localReplica(replica).retain()),
    release(_signal, id: number) {
      releases.get(id)?.();
      releases.delete(id);
    },
    shutdown: () => host.shutdown(),
  };
}

/**
 * Calls `onChange` soon after the catalogue has changed. The returned function reports a pending change at once. Call it
 * before sending a result, so that a synchronous read after `await host.delete()` fails, for example.
 */
function watchCatalogue(host: Host, onChange: () => void): () => void {
  const handle = handleOf(host.parts.node);
  let reportedIndex = handle.appliedLogId.index;
  const report = (): void => {
    if (reportedIndex !== handle.appliedLogId.index) {
      reportedIndex = handle.appliedLogId.index;
      onChange();
    }
  };
  handle.onChange(report);
  return report;
}

function infoOf({ local: _local, ...info }: ReplicaContext): ReplicaInfo {
  return info;
}

function isPresent(local: LocalReplica): boolean {
  try {
    local.assertPresent();
    return true;
  } catch (error) {
    if (ConsensusError.is(error)) {
      return false;
    }
    throw error;
  }
}
