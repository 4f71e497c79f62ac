/** What the process of a node can be told to do, and what it answers. */
import type { ConsensusConfig } from 'zlayer-consensus';
import type { LocalIdentity } from 'zlayer-consensus/ports';
import type { LoadOptions, LoadResult } from './load.ts';
import type { OfferOptions, OfferResult } from './offer.ts';

/** How a node is set up. */
export interface NodeSetup {
  readonly config?: Partial<ConsensusConfig>;
  /** Where the node keeps its data; in memory by default. */
  readonly directory?: string;
  /** Whether the state is kept there, too, and not in memory. Default `false`. */
  readonly isStateOnDisk?: boolean;
  /** What applying a request to a state in memory takes. Default 0. */
  readonly applyMs?: number;
  /** The node whose disk is slow. Default: none. */
  readonly slowDiskOf?: number;
  /** The port it had before; any free one by default. */
  readonly port?: number;
}

export interface NodeStatus {
  readonly identity: LocalIdentity;
  readonly term: number;
  readonly isLeader: boolean;
  readonly appliedIndex: number;
  /** User and system time since the process started. */
  readonly cpuUs: number;
  /** Memory of its own, without mapped files; 0 where the system does not tell. */
  readonly ownMemoryBytes: number;
}

/** A command without an answer. */
interface Order<Given> {
  readonly params: Given;
  readonly result: null;
}

interface Member {
  readonly nodeId: number;
  readonly address: string;
}

export type NodeCommands = {
  /** `startMs`: how long the node took to start, without its process. */
  readonly start: {
    readonly params: NodeSetup & { readonly nodeId: number };
    readonly result: { readonly address: string; readonly startMs: number };
  };
  readonly bootstrap: Order<null>;
  readonly 'add-voter': Order<Member>;
  /** Waits until the learner has caught up. */
  readonly 'add-learner': Order<Member>;
  /** Proposes requests of that size, for `keys` keys in turn. */
  readonly propose: {
    readonly params: { readonly bytes: number; readonly keys: number; readonly load: LoadOptions };
    readonly result: LoadResult;
  };
  /** As `propose`, at a pace of its own. */
  readonly offer: {
    readonly params: { readonly bytes: number; readonly keys: number; readonly load: OfferOptions };
    readonly result: OfferResult;
  };
  /** Linearizable reads of the keys that were written. */
  readonly read: {
    readonly params: { readonly keys: number; readonly load: LoadOptions };
    readonly result: LoadResult;
  };
  /** Proposes once, again and again until it is acknowledged. */
  readonly 'propose-until-done': Order<{ readonly bytes: number }>;
  readonly snapshot: { readonly params: null; readonly result: { readonly sizeBytes: number } };
  /** Lets the log go up to there; answers as soon as that is on the disk. */
  readonly purge: Order<{ readonly index: number }>;
  readonly 'wait-applied': Order<{ readonly index: number }>;
  readonly status: { readonly params: null; readonly result: NodeStatus };
  /** Memory that is in use after a collection, which is done for it. */
  readonly 'live-bytes': { readonly params: null; readonly result: number };
  readonly stop: Order<null>;
};
