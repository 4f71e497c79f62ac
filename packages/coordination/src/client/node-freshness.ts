/** How stale the keys of a node may be, judged by the node's health. */
import { type ConsensusNode, HEALTH_WARNINGS } from 'zlayer-consensus';
import type { Freshness } from 'zlayer-consensus/client';
import { CoordinationError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';

/** Health does not say since when a node is unready, so it is sampled. `staleMs` is too high by at most this. */
const SAMPLE_INTERVAL_MS = 500;

/** Samples until the node stops. Returns the function that reads the result. */
export function trackFreshness(
  node: Pick<ConsensusNode<unknown, unknown>, 'health' | 'metrics'>,
  { clock, timers }: Pick<Ports, 'clock' | 'timers'>,
): () => Freshness {
  let currentAtMs = Number.NEGATIVE_INFINITY;
  const read = (): Freshness => {
    const reason = node.health().reasons.find(({ code }) => code !== 'DRAINING' && !HEALTH_WARNINGS.has(code));
    if (reason === undefined) {
      currentAtMs = clock.nowMs();
      return { staleMs: 0, error: null };
    }
    return { staleMs: clock.nowMs() - currentAtMs, error: new CoordinationError('STALE', reason.message) };
  };
  const sample = (): void => {
    read();
    if (node.metrics().stopped === null) {
      timers.setTimer(SAMPLE_INTERVAL_MS, sample);
    }
  };
  sample();
  return read;
}
