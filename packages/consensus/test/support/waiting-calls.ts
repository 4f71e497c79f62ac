/** `Calls` with its dependencies, for tests without a whole node. */

import { type ConsensusConfig, resolveConfig } from '../../src/base/config.ts';
import { AdmissionControl, type AdmissionControlDeps } from '../../src/engine/calls/admission.ts';
import { Calls } from '../../src/engine/calls/calls.ts';
import type { LeaderHint } from '../../src/engine/calls/rejection-error.ts';
import { fakeEnvironment } from './fake-environment.ts';
import { basicNode } from './fake-node.ts';
import type { FakeTime } from './fake-time.ts';

const HINT: LeaderHint = { nodeId: 1, leaderId: 2, leaderNode: basicNode(2) };

export function makeCalls(
  time: FakeTime,
  config: Partial<ConsensusConfig> = {},
  hint: () => LeaderHint = () => HINT,
): Calls {
  const env = fakeEnvironment(time, { config: resolveConfig(config) });
  const admission = new AdmissionControl(env, SETTLED_LOG);
  return new Calls(env, { admission, hint });
}

/** A log whose entries are all applied and durable. */
export const SETTLED_LOG: Pick<AdmissionControlDeps, 'log' | 'settledIndex'> = {
  log: { isLeader: true, leaderId: 1, term: 1, lastIndex: 0, logBytesBetween: () => 0 },
  settledIndex: () => 0,
};
