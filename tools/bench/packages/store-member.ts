/** The side of `store-cluster.ts` that runs in each process: a durable node, or a remote client. */
import { type ClusterNode, type ConsensusConfig, type Logger, startNode } from 'zlayer-consensus';
import type { NodeApp } from 'zlayer-consensus/app';
import { serveRpc } from '../../shared/rpc.ts';
import type { LoadOptions, LoadResult } from '../support/load.ts';

interface Place {
  readonly id: number;
  readonly peers: readonly string[];
  readonly directory: string;
}

interface NodeOptions extends Place {
  readonly address: string;
  readonly config: Partial<ConsensusConfig>;
  readonly logger: Logger;
}

export type StoreMethods<Work> = {
  readonly start: { readonly params: Place; readonly result: null };
  /** Makes the process a client of these nodes. */
  readonly connect: { readonly params: readonly string[]; readonly result: null };
  readonly isLeader: { readonly params: null; readonly result: boolean };
  readonly load: { readonly params: { readonly work: Work; readonly load: LoadOptions }; readonly result: LoadResult };
  /** Applies all committed entries, and writes the changes that the store has deferred. */
  readonly flush: { readonly params: null; readonly result: null };
  readonly cpuUs: { readonly params: null; readonly result: number };
};

interface Started<Api> {
  readonly api: Api;
  readonly node: Pick<ClusterNode, 'isLeader'>;
  flush(): Promise<unknown>;
}

/** `Api` is what a node and a client have in common. */
interface Store<Api, Work> {
  start(options: NodeOptions): Promise<Started<Api>>;
  connect?(endpoints: readonly string[]): Api;
  load(api: Api, work: Work, load: LoadOptions): Promise<LoadResult>;
}

export const TIMEOUT_MS = 120_000;

/** A closed loop cannot overload the node, so neither a pause nor the load on another system may fail it. */
const CONFIG = {
  maxQueueDelayMs: TIMEOUT_MS,
  proposeTimeoutMs: TIMEOUT_MS,
  electionTimeoutMinMs: 5000,
  electionTimeoutMaxMs: 6000,
};

function nodeOptions({ id, peers, directory }: Place): NodeOptions {
  const logger = { debug() {}, info() {}, warn() {}, error: console.error };
  return { id, address: peers[id - 1] ?? '', peers, directory, config: CONFIG, logger };
}

/** Starts a node of an application on declared tables. */
export async function startTables<View, Api>(app: NodeApp<View, Api>, options: NodeOptions): Promise<Started<Api>> {
  let write = async (): Promise<unknown> => null;
  const instantiate: typeof app.instantiate = (host) => {
    const instance = app.instantiate(host);
    write = async () => await instance.stateMachine.inPlaceSnapshot?.flush();
    return instance;
  };
  const node = await startNode({ ...options, app: { ...app, instantiate } });
  // Safe: the node has the calls of its application.
  return { api: node as Api, node, flush: () => node.read(() => null, { timeoutMs: TIMEOUT_MS }).then(write) };
}

export function serveStore<Api, Work>(store: Store<Api, Work>): void {
  let started: Started<Api>;
  let api: Api;
  serveRpc<StoreMethods<Work>>({
    async start(place) {
      started = await store.start(nodeOptions(place));
      api = started.api;
      return null;
    },
    async connect(endpoints) {
      api = store.connect?.(endpoints) ?? api;
      return null;
    },
    isLeader: async () => started.node.isLeader(),
    load: ({ work, load }) => store.load(api, work, load),
    flush: () => started.flush().then(() => null),
    async cpuUs() {
      const { user, system } = process.cpuUsage();
      return user + system;
    },
  });
}
