/** Reports the two conditions in which the core withholds something until it is safe, or an operator accepts the risk. */
import { FAR_OFF_MS } from '../core/role/log-time.ts';
import type { Host } from '../engine/host.ts';

type Dependencies = Pick<Host, 'nodeId' | 'clock' | 'group' | 'health'>;

export function checkLossMark({ nodeId, group, health }: Dependencies): void {
  if (group.status.lostUpTo === null) {
    health.withdraw('LOG_INCOMPLETE');
    return;
  }
  health.state(
    'LOG_INCOMPLETE',
    `node ${nodeId} may have lost entries that it acknowledged. It recovers them from a leader, but electing one may ` +
      'require all voters to be running. If a voter is permanently lost, or this is the only one, run `zlayer-consensus accept-log-loss` ' +
      'against this node; that can lose the latest writes',
  );
}

export function checkClockSkew({ nodeId, clock, group, health }: Dependencies): void {
  const { heldClockJumpMs } = group.core;
  const skewMs = group.core.clockSkewMs({ nowMs: clock.nowMs(), wallMs: clock.wallMs() });
  // The messages have no exact figure, because each new message is logged. The metric has it.
  if (heldClockJumpMs !== 0) {
    health.state(
      'CLOCK_SKEW',
      `the voters' wall clocks jumped ${heldClockJumpMs > 0 ? 'forward' : 'back'} by more than ${FAR_OFF_MS} ms, and ` +
        'timeMs has not followed: correct the clocks, or run `zlayer-consensus accept-clock-jump` if they are right',
    );
  } else if (Math.abs(skewMs) > FAR_OFF_MS) {
    health.state(
      'CLOCK_SKEW',
      `timeMs is more than ${FAR_OFF_MS} ms ${skewMs > 0 ? 'ahead of' : 'behind'} the wall clock of node ${nodeId}: ` +
        "check this node's clock and the leader's health",
    );
  } else {
    health.withdraw('CLOCK_SKEW');
  }
}
