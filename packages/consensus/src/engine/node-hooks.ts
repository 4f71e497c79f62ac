/** The points at which `startNode` and an application of `zlayer-consensus/app` extend a node. All are optional. */

import type { ResultSamples } from '../apply/result-samples.ts';
import type { AppStatus } from '../telemetry/metrics.ts';

export interface NodeHooks {
  /** Converts the decoded request of a client into the one that is appended, or rejects with a `ConsensusError`. */
  prepareRequest?: (request: unknown) => Promise<unknown>;
  /** Answers queries, unless the node has an `onQuery` handler. It validates `options`, which are `ReadOptions`. */
  query?: (query: unknown, options: object) => Promise<unknown>;
  appStatus?: () => AppStatus;
  /** This node's sampled results, which it reports to the leader. */
  results?: Pick<ResultSamples, 'latest' | 'compare'>;
}
