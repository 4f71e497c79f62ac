/** The kinds that simulated hosts run, and the checks that their state machines make. */

import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { NodeApp } from '../../../packages/consensus/src/node/node-app.ts';
import { type Kind, type MemoryCalls, memoryKind } from '../../../packages/groups/src/index.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type Model, type WorkloadCalls, workload } from '../app/app-workload.ts';

// An interface would not be assignable to `Kinds`.
export type SimKinds = {
  /** Appends an item to a text. Both calls return the whole text, which leaves the checker few orders to try. */
  readonly list: Kind<{ text: string }, MemoryCalls<string, string, null, string>>;
  readonly alarm: Kind<Model, WorkloadCalls>;
};

export class GroupKinds {
  readonly kinds: SimKinds;
  /** How long each call of `apply` waits on a host, as for a state machine on another thread. */
  readonly applyDelaysMs: Map<NodeId, number> = new Map();
  /** The entry at which each item was applied, named by its group's ID and its index. */
  readonly #entries = new Map<string, string>();
  /** The text after each of those entries. */
  readonly #texts = new Map<string, string>();
  readonly #onViolation: (property: string, message: string) => void;

  constructor(random: SeededRandom, onViolation: (property: string, message: string) => void) {
    const alarms = new Map<number, NodeApp<Model, WorkloadCalls>>();
    this.#onViolation = onViolation;
    // The guard of `apply` replaces global functions, which discards optimized code and doubles the cost of a seed.
    this.kinds = {
      list: {
        instantiate: async (host, replica) => {
          const instance = await this.#list(replica.id).instantiate({ ...host, guard: undefined }, replica);
          const { stateMachine } = instance;
          const apply = stateMachine.apply.bind(stateMachine);
          stateMachine.apply = (commands) => {
            const delayMs = this.applyDelaysMs.get(replica.local.hostId) ?? 0;
            return delayMs === 0
              ? apply(commands)
              : new Promise<void>((resolve) => host.timers?.setTimer(delayMs, resolve)).then(() => apply(commands));
          };
          return instance;
        },
      },
      alarm: {
        instantiate(host, { id }) {
          const app = alarms.get(id) ?? workload({ random: random.fork(id), effectMaxMs: 20, onViolation });
          alarms.set(id, app);
          return app.instantiate({ ...host, guard: undefined });
        },
      },
    };
  }

  /** True if any replica has applied the item. */
  wasApplied(item: string): boolean {
    return this.#entries.has(item);
  }

  #list(id: number): SimKinds['list'] {
    return memoryKind({
      initialState: () => ({ text: '' }),
      apply: (state, item: string, { logId }) => {
        state.text += item;
        this.#check(`entry ${logId.index} of group ${id}`, item, state.text);
        return state.text;
      },
      query: ({ text }, _query: null) => text,
    });
  }

  #check(entry: string, item: string, text: string): void {
    const [firstEntry = entry, firstText = text] = [this.#entries.get(item), this.#texts.get(entry)];
    if (firstEntry !== entry) {
      this.#onViolation('applied once', `${item} was applied at ${firstEntry} and at ${entry}`);
    }
    if (firstText !== text) {
      this.#onViolation('equal states', `the state after ${entry} is '${firstText}' and '${text}'`);
    }
    this.#entries.set(item, entry);
    this.#texts.set(entry, text);
  }
}
