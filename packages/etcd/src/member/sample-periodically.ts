/** Takes the measurements that no request triggers. */
import { every } from '../system/timers.ts';
import type { Member } from './member.ts';

const SAMPLE_INTERVAL_MS = 1000;

/** Measures the database and counts the peers that the leader cannot reach. Returns a function that stops it. */
export function samplePeriodically({ node, space, logger, sendFailures }: Member): () => void {
  let isMeasuring = false;
  const measure = async (): Promise<void> => {
    isMeasuring = true;
    await space.measure().catch((error: unknown) => {
      if (!node.signal.aborted) {
        logger.warn({ error }, `failed to measure the size of the database, will retry: ${String(error)}`);
      }
    });
    isMeasuring = false;
  };
  void measure();
  return every(SAMPLE_INTERVAL_MS, () => {
    for (const [nodeId, { isReachable }] of node.metrics().replication ?? []) {
      sendFailures.set(nodeId, (sendFailures.get(nodeId) ?? 0) + (isReachable ? 0 : 1));
    }
    if (!isMeasuring) {
      void measure();
    }
  });
}
