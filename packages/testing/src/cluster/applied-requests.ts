/** Records what the nodes of a test cluster apply, so that the results of two releases can be compared. */

import { inspect } from 'node:util';
import { FailedRequest } from 'zlayer-consensus';
import type { AppliedState, Command, Commands, StateMachine } from 'zlayer-consensus/ports';
import { copyOfData } from 'zlayer-consensus/toolkit';
import { differenceOf } from '../difference.ts';

type AnyStateMachine = StateMachine<unknown, unknown>;

interface Applied {
  readonly position: AppliedState;
  readonly version: number;
  /** The `nonce` of the request's `ApplyContext`; 0 until a state machine has received the request. */
  nonce: number;
  clusterVersion: number;
  /**
   * Returns a new copy of the request to replay on `machine`. Returns `null` if the entry activates a request version,
   * and `machine` has no migration to that version.
   */
  readonly requestFor: (machine: AnyStateMachine) => { readonly request: unknown } | null;
}

export class AppliedRequests {
  /** Describes the first difference that was found: two results for the same entry, or a call of `reportDifference`. */
  difference: string | null = null;
  /** The recorded requests, by log index and in log order. */
  readonly #applied = new Map<number, Applied>();
  readonly #results = new Map<number, { readonly by: string; readonly result: unknown }>();
  readonly #onMistake: (error: unknown) => void;

  /**
   * @param onMistake Called when a state machine detects a programming error in the application. The state machines
   *   receive this function as `Commands.reportMistake`.
   */
  constructor(onMistake: (error: unknown) => void) {
    this.#onMistake = onMistake;
  }

  /**
   * Records the requests of a state machine, and compares its results with the results of other state machines. `by`
   * names the state machine in messages.
   */
  observe(machine: AnyStateMachine, by: string): void {
    const apply = machine.apply.bind(machine);
    const activationRequest = machine.activationRequest?.bind(machine);
    let current: Commands<unknown, unknown> | null = null;
    machine.apply = (commands) => {
      current = commands;
      return apply(this.#observed(commands, by));
    };
    // The activation of a request version is recorded even if this release has no migration for it, because a later
    // release may have one.
    machine.activationRequest = (from, to) => {
      this.#add(current?.applied, to, (other) => {
        const request = other.activationRequest?.(from, to);
        return request === undefined ? null : { request };
      });
      return activationRequest?.(from, to);
    };
  }

  /** True if the release of this state machine supports the versions of all recorded requests. */
  isSupportedBy({ versions }: AnyStateMachine): boolean {
    const [first] = this.#applied.values();
    return first === undefined || first.version >= (versions?.min ?? 1);
  }

  /** Applies the recorded requests up to `lastIndex` to a new state machine. */
  async replay(machine: AnyStateMachine, lastIndex: number): Promise<void> {
    const recorded = [...this.#applied.values()].filter(({ position }) => position.lastApplied.index <= lastIndex);
    for (const { position, version, clusterVersion, nonce, requestFor } of recorded) {
      const given = requestFor(machine);
      const context = { logId: position.lastApplied, timeMs: position.lastTimeMs, version, nonce };
      const queue = given === null ? [] : [{ ...given, context }];
      await machine.apply({
        applied: position,
        clusterVersion,
        next: () => queue.pop() ?? null,
        respond: () => undefined,
        changedRecords: () => [],
        reportMistake: this.#onMistake,
        reportDifference: () => undefined,
      });
    }
  }

  #add(position: AppliedState | undefined, version: number, requestFor: Applied['requestFor']): void {
    if (position !== undefined && !this.#applied.has(position.lastApplied.index)) {
      this.#applied.set(position.lastApplied.index, { position, version, clusterVersion: 1, nonce: 0, requestFor });
    }
  }

  #observed(commands: Commands<unknown, unknown>, by: string): Commands<unknown, unknown> {
    const unanswered: Command<unknown>[] = [];
    return {
      get applied() {
        return commands.applied;
      },
      get clusterVersion() {
        return commands.clusterVersion;
      },
      next: () => {
        const command = commands.next();
        if (command !== null) {
          const request = copyOfData(command.request);
          unanswered.push({ ...command, request });
          this.#add(commands.applied, command.context.version, () => ({ request: copyOfData(request) }));
          const applied = this.#applied.get(command.context.logId.index);
          if (applied !== undefined) {
            applied.nonce = command.context.nonce;
            applied.clusterVersion = commands.clusterVersion;
          }
        }
        return command;
      },
      respond: (response) => {
        commands.respond(response);
        const command = unanswered.shift();
        if (command !== undefined) {
          this.#compare(command, by, comparable(response));
        }
      },
      changedRecords: () => commands.changedRecords(),
      reportMistake: this.#onMistake,
      reportDifference: (description) => {
        this.difference ??= `${by} differs at entry ${commands.applied.lastApplied.index}: ${description}`;
        commands.reportDifference(description);
      },
    };
  }

  #compare({ request, context }: Command<unknown>, by: string, result: unknown): void {
    const { index } = context.logId;
    const first = this.#results.get(index);
    if (first === undefined) {
      this.#results.set(index, { by, result });
      return;
    }
    const difference = this.difference === null ? differenceOf(result, first.result) : null;
    if (difference !== null) {
      this.difference = `${by} and ${first.by} have different results for entry ${index}, ${inspect(request)}: ${difference}`;
    }
  }
}

/**
 * Returns the form in which a response is compared. Every error is replaced by the string `threw`, so that two releases
 * may word their errors differently. This includes a stored error that is returned for a repeated idempotency key.
 */
function comparable(response: unknown): unknown {
  const hasThrown = response instanceof FailedRequest || Object(response).failure === 'threw';
  return hasThrown ? 'threw' : copyOfData(response);
}
