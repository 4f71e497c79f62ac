/** Records what the nodes of a test cluster apply, so that the results of two releases can be compared. */

import type { AppliedState, Command, Commands, StateMachine } from 'zlayer-consensus/ports';
import { copyOfData } from 'zlayer-consensus/toolkit';
import { Results, type Source } from './results.ts';

type AnyStateMachine = StateMachine<unknown, unknown>;

export interface Applied {
  readonly position: AppliedState;
  readonly version: number;
  /** The `nonce` of the request's `ApplyContext`; 0 until a state machine has received the request. */
  nonce: number;
  /** The `logId` of that context, which also carries the cluster's secret. */
  logId: AppliedState['lastApplied'];
  clusterVersion: number;
  changeBudget?: number | undefined;
  /** The command of an application that the request ran, and the first release that ran it. */
  command: { readonly name: string; readonly release: object } | null;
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
  readonly #results = new Results();
  readonly #onMistake: (error: unknown) => void;

  /**
   * @param onMistake Called when a state machine detects a programming error in the application. The state machines
   *   receive this function as `Commands.reportMistake`.
   */
  constructor(onMistake: (error: unknown) => void) {
    this.#onMistake = onMistake;
  }

  /** Records the requests of a state machine, and compares its results with the results of other state machines. */
  observe(machine: AnyStateMachine, source: Source): void {
    const apply = machine.apply.bind(machine);
    const activationRequest = machine.activationRequest?.bind(machine);
    let current: Commands<unknown, unknown> | null = null;
    machine.apply = (commands) => {
      current = commands;
      return apply(this.#observed(commands, source));
    };
    // The activation of a request version is recorded even if this release has no migration for it, because a later
    // release may have one.
    machine.activationRequest = (from, to, declared) => {
      this.#add(current?.applied, to, (other) => {
        const request = other.activationRequest?.(from, to, declared);
        return request === undefined ? null : { request };
      });
      return activationRequest?.(from, to, declared);
    };
  }

  /** True if the release of this state machine supports the versions of all recorded requests. */
  isSupportedBy({ versions }: AnyStateMachine): boolean {
    const [first] = this.#applied.values();
    return first === undefined || first.version >= (versions?.min ?? 1);
  }

  /** Records that the entry at `index` runs a command of an application, which a timer's request does not name. */
  noteCommand(index: number, name: string, release: object): void {
    const applied = this.#applied.get(index);
    if (applied !== undefined) {
      applied.command ??= { name, release };
    }
  }

  /** Returns the recorded requests up to `lastIndex`, in log order. */
  upTo(lastIndex: number): readonly Applied[] {
    return [...this.#applied.values()].filter(({ position }) => position.lastApplied.index <= lastIndex);
  }

  #add(position: AppliedState | undefined, version: number, requestFor: Applied['requestFor']): void {
    if (position !== undefined && !this.#applied.has(position.lastApplied.index)) {
      const applied = {
        position,
        version,
        clusterVersion: 1,
        nonce: 0,
        logId: position.lastApplied,
        command: null,
        requestFor,
      };
      this.#applied.set(position.lastApplied.index, applied);
    }
  }

  #observed(commands: Commands<unknown, unknown>, source: Source): Commands<unknown, unknown> {
    const unanswered: Command<unknown>[] = [];
    return {
      get applied() {
        return commands.applied;
      },
      get clusterVersion() {
        return commands.clusterVersion;
      },
      get changeBudget() {
        return commands.changeBudget;
      },
      confirmOverflows: async () => await commands.confirmOverflows?.(),
      next: () => {
        const command = commands.next();
        if (command !== null) {
          const request = copyOfData(command.request);
          unanswered.push({ ...command, request });
          this.#add(commands.applied, command.context.version, () => ({ request: copyOfData(request) }));
          const applied = this.#applied.get(command.context.logId.index);
          if (applied !== undefined) {
            applied.nonce = command.context.nonce;
            applied.logId = command.context.logId;
            applied.clusterVersion = commands.clusterVersion;
            applied.changeBudget = commands.changeBudget;
          }
        }
        return command;
      },
      respond: (response) => {
        commands.respond(response);
        const command = unanswered.shift();
        if (command !== undefined) {
          this.difference ??= this.#results.compare(command, source, response);
        }
      },
      changedRecords: () => commands.changedRecords(),
      reportMistake: this.#onMistake,
      reportDifference: (description) => {
        this.difference ??= `${source.name} differs at entry ${commands.applied.lastApplied.index}: ${description}`;
        commands.reportDifference(description);
      },
    };
  }
}
