/** Applies the recorded requests of a test cluster to a state machine that belongs to no node. */

import type { AppliedState, StateMachine } from 'zlayer-consensus/ports';
import type { Applied } from './applied-requests.ts';

type AnyStateMachine = StateMachine<unknown, unknown>;

export interface ReplayDeps {
  /** Creates and opens a state machine of an earlier release. The replay closes it. */
  readonly openEarlier: (release: object) => Promise<AnyStateMachine>;
  readonly onMistake: (error: unknown) => void;
}

/**
 * Applies `requests` to `machine`, which must be open and new. A release may remove a command that is no longer called.
 * The requests that ran such a command are applied by a release that has it, to which the state is moved meanwhile.
 */
export async function replay(machine: AnyStateMachine, requests: readonly Applied[], deps: ReplayDeps): Promise<void> {
  const earlier = new Map<object, AnyStateMachine>();
  const machineFor = async ({ command }: Applied): Promise<AnyStateMachine> => {
    if (command === null || hasCommand(machine, command.name)) {
      return machine;
    }
    const opened = earlier.get(command.release) ?? (await deps.openEarlier(command.release));
    earlier.set(command.release, opened);
    return opened;
  };
  let last: Replayed | null = null;
  try {
    for (const request of requests) {
      const next = await machineFor(request);
      await moveState(last, next);
      await apply(next, request, deps);
      last = { machine: next, position: request.position };
    }
    await moveState(last, machine);
  } finally {
    await Promise.all([...earlier.values()].map((each) => each.close()));
  }
}

/** The state machine that has applied the latest request. */
interface Replayed {
  readonly machine: AnyStateMachine;
  readonly position: AppliedState;
}

/** An application validates the outcome of an effect by looking up its command, which may be an internal one. */
function hasCommand(machine: AnyStateMachine, command: string): boolean {
  try {
    machine.validate?.({ system: 'succeed', command });
    return true;
  } catch {
    return false;
  }
}

async function moveState(from: Replayed | null, to: AnyStateMachine): Promise<void> {
  if (from === null || from.machine === to) {
    return;
  }
  const { lastApplied: lastLogId, lastTimeMs, membership } = from.position;
  const meta = { id: `replay-${lastLogId.index}`, lastLogId, lastTimeMs, membership };
  const snapshot = await from.machine.snapshot(from.position);
  await to.restore(meta, snapshot.codecId, snapshot.chunks()).finally(() => snapshot.close());
}

async function apply(machine: AnyStateMachine, applied: Applied, { onMistake }: ReplayDeps): Promise<void> {
  const { position, version, clusterVersion, changeBudget, nonce, logId, requestFor } = applied;
  const given = requestFor(machine);
  const context = { logId, timeMs: position.lastTimeMs, version, nonce };
  const queue = given === null ? [] : [{ ...given, context }];
  await machine.apply({
    applied: position,
    clusterVersion,
    changeBudget,
    confirmOverflows: async () => undefined,
    next: () => queue.pop() ?? null,
    respond: () => undefined,
    changedRecords: () => [],
    reportMistake: onMistake,
    reportDifference: () => undefined,
  });
}
