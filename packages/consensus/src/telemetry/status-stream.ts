/** Streams the cluster's status as newline-delimited JSON, one line per second. */
import type { ServerResponse } from 'node:http';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { type ClusterStatus, clusterStatus } from './cluster-status.ts';
import type { HistoryLine } from './metrics-registry.ts';

/** One line of the stream. */
export interface StatusUpdate {
  readonly status: ClusterStatus;
  /** The events since the previous line. The first line has all events that the node has retained. */
  readonly history: readonly HistoryLine[];
  /** True if the caller may also change the cluster from the dashboard. */
  readonly mayAct: boolean;
}

const INTERVAL_MS = 1000;

/** Resolves when the reader disconnects or loses access, or the node stops. A slow reader receives fewer lines. */
export async function streamStatus(
  node: ConsensusNode<unknown, unknown>,
  { mayAct, isWithdrawn }: { readonly mayAct: boolean; readonly isWithdrawn: () => boolean },
  response: ServerResponse,
): Promise<void> {
  const { timers, observer } = node.raft.runtime.context;
  const { promise: isClosed, resolve: onClosed } = Promise.withResolvers<void>();
  response.once('close', onClosed);
  response.writeHead(200, { 'content-type': 'application/x-ndjson', 'cache-control': 'no-store' });
  let seen = 0;
  while (!response.destroyed) {
    const history = observer.history.filter(({ number }) => number > seen);
    seen = history.at(-1)?.number ?? seen;
    const update: StatusUpdate = { status: clusterStatus(node.raft), history, mayAct };
    const isFlowing = response.write(`${JSON.stringify(update)}\n`);
    if (update.status.state === 'shutdown') {
      response.end();
      return;
    }
    const { promise: isTime, resolve } = Promise.withResolvers<void>();
    const timer = timers.setTimer(INTERVAL_MS, resolve);
    const isDrained = isFlowing ? isTime : new Promise<void>((drained) => response.once('drain', drained));
    await Promise.race([isClosed, Promise.all([isTime, isDrained])]);
    timer.cancel();
    if (isWithdrawn()) {
      response.destroy();
    }
  }
}
