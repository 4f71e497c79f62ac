/** Takes the measurements that no request triggers. */
import { systemClock } from 'zlayer-consensus/toolkit';
import { every } from '../system/timers.ts';
import type { Member } from './member.ts';

const SAMPLE_INTERVAL_MS = 1000;

const OPEN_PEER_PORT =
  'authentication is enabled, but the peer port needs no credential, and gives access to all keys; ' +
  'use https peer URLs with --peer-cert-file, --peer-key-file and --peer-trusted-ca-file';

/**
 * Once per second, measures the database, and records a missing leader and unreachable peers. It also warns once if the
 * peer port lets callers bypass authentication. Returns a function that stops the sampling.
 */
export function samplePeriodically(
  member: Member,
  { isPeerPortOpen }: { readonly isPeerPortOpen: boolean },
): () => void {
  const { node, space, logger, sendFailures } = member;
  let hasWarned = false;
  const checkPeerPort = (): void => {
    if (isPeerPortOpen && !hasWarned && member.setting('auth').tokenKey !== null) {
      hasWarned = true;
      logger.warn({}, OPEN_PEER_PORT);
    }
  };
  let isMeasuring = false;
  const measure = async (): Promise<void> => {
    isMeasuring = true;
    await space
      .measure()
      .then(checkPeerPort)
      .catch((error: unknown) => {
        if (!node.signal.aborted) {
          logger.warn({ error }, `failed to measure the size of the database, will retry: ${String(error)}`);
        }
      });
    isMeasuring = false;
  };
  void measure();
  return every(SAMPLE_INTERVAL_MS, () => {
    for (const [nodeId, { isReachable }] of node.metrics().replication ?? []) {
      const failures = sendFailures.get(nodeId) ?? 0;
      sendFailures.set(nodeId, isReachable ? failures : failures + 1);
    }
    if (node.leaderId() === null) {
      member.leaderlessAtMs = systemClock.nowMs();
    }
    if (!isMeasuring) {
      void measure();
    }
  });
}
