/**
 * The part of the workload whose timers and results fail, and are then retried as dead letters. A run applies its first
 * entries by the rules of cluster version 7, which keep no letter.
 */

import { hash } from 'node:crypto';
import type { StateMachine } from '../../../packages/consensus/src/base/ports/state-machine.ts';
import type { LogIndex } from '../../../packages/consensus/src/core/ids.ts';
import type { Tally } from '../tally.ts';

export const FAILURE_SITUATIONS = [
  'timer or result failed before the upgrade',
  'timer or result failed after the upgrade',
  'dead letter failed again',
  'dead letter succeeded',
] as const;

const FAILURE = 'PlannedFailure';

/** Work is identified by its token, which is the index of the entry that scheduled or emitted it. */
export class FailingWork {
  /** The index from which entries have the rules of version 8. */
  readonly #upgradeIndex: LogIndex;
  readonly #situations: Pick<Tally<(typeof FAILURE_SITUATIONS)[number]>, 'count'>;
  readonly #onViolation: (property: string, message: string) => void;
  /** The entry at which each piece of work first failed. */
  readonly #failedAt = new Map<number, LogIndex>();

  constructor(
    upgradeIndex: LogIndex,
    situations: Pick<Tally<(typeof FAILURE_SITUATIONS)[number]>, 'count'>,
    onViolation: (property: string, message: string) => void,
  ) {
    this.#upgradeIndex = upgradeIndex;
    this.#situations = situations;
    this.#onViolation = onViolation;
  }

  /** True if the work has failed before the upgrade, and so must never complete. */
  isDropped(token: number): boolean {
    return (this.#failedAt.get(token) ?? this.#upgradeIndex) < this.#upgradeIndex;
  }

  /** Call it from the command of a timer or a result. It throws for a third of the work, in half of the entries. */
  mayFail(token: number, index: LogIndex): void {
    const firstIndex = this.#failedAt.get(token) ?? index;
    const isRetry = index > firstIndex;
    if (isRetry && this.isDropped(token)) {
      this.#onViolation(
        'old entries keep their results',
        `work ${token} failed at ${firstIndex}, and runs at ${index}`,
      );
    }
    const fails = token % 3 === 0 && hash('sha1', `${index}`) < '8';
    this.#situations.count(fails ? 'dead letter failed again' : 'dead letter succeeded', isRetry);
    if (fails) {
      this.#failedAt.set(token, firstIndex);
      this.#situations.count(`timer or result failed ${index < this.#upgradeIndex ? 'before' : 'after'} the upgrade`);
      throw Object.assign(new Error('the work fails on purpose'), { name: FAILURE });
    }
  }

  isPlanned({ name }: { readonly name: string }): boolean {
    return name === FAILURE;
  }

  /** Makes `machine` see cluster version 7 until the upgrade's index. */
  delayUpgrade(machine: Pick<StateMachine<unknown, unknown>, 'apply'>): void {
    const apply = machine.apply.bind(machine);
    const upgradeIndex = this.#upgradeIndex;
    machine.apply = (commands) =>
      apply(
        new Proxy(commands, {
          get(target, name) {
            const isOld = name === 'clusterVersion' && target.applied.lastApplied.index < upgradeIndex;
            const member: unknown = isOld ? 7 : Reflect.get(target, name);
            return typeof member === 'function' ? member.bind(target) : member;
          },
        }),
      );
  }
}
