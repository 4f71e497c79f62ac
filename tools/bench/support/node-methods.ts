/** The RPC methods of a node process. `peers/go/main.go` implements a subset of them. */
import type { ConsensusConfig } from 'zlayer-consensus';
import type { Allocations } from './allocations.ts';
import type { Schedule, TimedCall } from './fixed-rate.ts';
import type { ValueKind } from './key-value.ts';
import type { LoadOptions, LoadResult, OfferOptions, OfferResult } from './load.ts';

export interface NodeSetup {
  readonly config?: Partial<ConsensusConfig>;
  /** The data directory. Default: in-memory storage. */
  readonly directory?: string;
  /** If set, the state starts with this many objects, which requests modify in place. Default: a map of strings. */
  readonly objects?: number;
  /** How long an in-memory state machine blocks for each request. Default: 0. */
  readonly applyMs?: number;
  /** The ID of the node that gets a simulated slow disk. Default: none. */
  readonly slowDiskOf?: number;
}

export interface NodeStatus {
  readonly term: number;
  readonly isLeader: boolean;
  readonly appliedIndex: number;
  /** User and system time since the process started. */
  readonly cpuUs: number;
  /** Anonymous resident memory, excluding mapped files; 0 outside Linux. */
  readonly anonymousMemoryBytes: number;
}

/** A method without a result. */
interface VoidMethod<Params> {
  readonly params: Params;
  readonly result: null;
}

interface Member {
  readonly nodeId: number;
  readonly address: string;
}

interface WriteLoad {
  readonly bytes: number;
  readonly keys: number;
  readonly load: LoadOptions;
}

/** See `runSchedule`. */
interface ScheduledMethod {
  readonly params: { readonly bytes: number; readonly keys: number; readonly schedule: Schedule };
  readonly result: readonly TimedCall[];
}

export type NodeMethods = {
  /** `addresses` are those of all members, in the order of their IDs. */
  readonly start: {
    readonly params: NodeSetup & { readonly nodeId: number; readonly addresses: readonly string[] };
    readonly result: { readonly address: string };
  };
  /** Waits until the cluster has formed, and makes this node its leader. */
  readonly lead: VoidMethod<null>;
  /** Waits until the learner has caught up. */
  readonly 'add-learner': VoidMethod<Member>;
  /** Runs a closed-loop load of proposals of `bytes` bytes that cycle through `keys` keys. */
  readonly propose: {
    readonly params: WriteLoad & {
      readonly isInSession?: boolean;
      /** Default: `'text'`. The other systems ignore it, and store the value without decoding it. */
      readonly kind?: ValueKind | undefined;
    };
    readonly result: LoadResult;
  };
  /** Like `propose`, but on three other nodes, which run in this process and keep everything in memory. */
  readonly 'propose-in-memory': { readonly params: WriteLoad; readonly result: LoadResult };
  /** Like `propose`, but with an open-loop load. With `isChanging`, no two requests have the same value. */
  readonly offer: {
    readonly params: {
      readonly bytes: number;
      readonly keys: number;
      readonly load: OfferOptions;
      readonly isChanging?: boolean;
    };
    readonly result: OfferResult;
  };
  /** See `startWatchers`. */
  readonly 'start-watchers': VoidMethod<{ readonly count: number; readonly keys: number }>;
  readonly 'end-watchers': VoidMethod<null>;
  /** Runs a closed-loop load of linearizable reads. */
  readonly read: {
    readonly params: { readonly keys: number; readonly load: LoadOptions };
    readonly result: LoadResult;
  };
  /** Repeatedly decodes an object that has a field for each of the integers in `names`. */
  readonly decode: {
    readonly params: { readonly names: readonly number[]; readonly load: LoadOptions };
    readonly result: LoadResult;
  };
  readonly 'propose-on-schedule': ScheduledMethod;
  readonly 'read-on-schedule': ScheduledMethod;
  /** Retries one proposal until it is acknowledged. */
  readonly 'propose-until-done': VoidMethod<{ readonly bytes: number }>;
  readonly status: { readonly params: null; readonly result: NodeStatus };
  /** Runs a garbage collection, and returns the memory that is still in use. */
  readonly 'live-bytes': { readonly params: null; readonly result: number };
  /** Returns the allocations since the previous call; zeros for the first call, which starts the counting. */
  readonly allocations: { readonly params: null; readonly result: Allocations };
  readonly stop: VoidMethod<null>;
};
