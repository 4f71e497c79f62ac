/** `Calls` and `Proposals` with their dependencies, for tests without a whole node. */

import type { TimeLimit } from '../../src/base/deadline.ts';
import { requestsOf } from '../../src/codec/batch.ts';
import { type ConsensusConfig, resolveConfig } from '../../src/config.ts';
import type { LogId } from '../../src/core/ids.ts';
import { AdmissionControl, type AdmissionControlDeps } from '../../src/engine/admission.ts';
import { Calls } from '../../src/engine/calls.ts';
import { type Proposal, Proposals } from '../../src/engine/proposals.ts';
import type { LeaderHint } from '../../src/engine/rejection-error.ts';
import { basicNode } from './fake-node.ts';
import { RecordingObserver } from './fake-ports.ts';
import type { FakeTime } from './fake-time.ts';

const HINT: LeaderHint = { nodeId: 1, leaderId: 2, leaderNode: basicNode(2) };

export function makeCalls(
  time: FakeTime,
  config: Partial<ConsensusConfig> = {},
  hint: () => LeaderHint = () => HINT,
): Calls {
  const resolved = resolveConfig(config);
  const admission = new AdmissionControl({ clock: time, config: resolved, ...SETTLED_LOG });
  return new Calls({ clock: time, timers: time, config: resolved, admission, observer: new RecordingObserver(), hint });
}

export class WaitingRequests {
  readonly proposals: Proposals;
  readonly #queued: Proposal[] = [];
  /** The proposals that were forwarded to the leader. */
  readonly forwarded: Proposal[] = [];

  constructor(calls: Calls) {
    this.proposals = new Proposals({
      calls,
      hint: () => HINT,
      check: () => undefined,
      post: (proposal) => this.#queued.push(proposal),
      forward: (proposal) => this.forwarded.push(proposal),
    });
  }

  add(payload: Uint8Array, options: TimeLimit): Promise<{ readonly logId: LogId; readonly response: unknown }> {
    return this.proposals.add(payload, options, (logId, response) => ({ logId, response }));
  }

  /** Simulates a step, and returns the requests that the core would receive. */
  submit(nowMs: number = 0): Uint8Array[] {
    return this.proposals.submit(this.#queued.splice(0), nowMs).flatMap((batch) => requestsOf(batch, 1));
  }
}

/** A log whose entries are all applied and durable. */
export const SETTLED_LOG: Pick<AdmissionControlDeps, 'log' | 'settledIndex'> = {
  log: { lastIndex: 0, logBytesBetween: () => 0 },
  settledIndex: () => 0,
};
