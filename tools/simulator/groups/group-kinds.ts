/** The kinds that simulated hosts run, and the checks that their state machines make. */

import type { RequestVersions } from '../../../packages/consensus/src/base/ports/state-machine.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { NodeApp } from '../../../packages/consensus/src/node/node-app.ts';
import { type Kind, type MemoryCalls, memoryKind } from '../../../packages/groups/src/index.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { APP_SITUATIONS, type Model, type WorkloadCalls, workload } from '../app/app-workload.ts';
import { Tally } from '../tally.ts';

interface ListState {
  text: string;
  /** Incremented by the migration. */
  version: number;
  /** Set by the fault `wrong-state`. No response reveals it. */
  isWrong: boolean;
}

// An interface would not be assignable to `Kinds`.
export type SimKinds = {
  /** Appends an item to a text. Both calls return the whole text, which leaves the checker few orders to try. */
  readonly list: Kind<ListState, MemoryCalls<string, string, null, string>>;
  readonly alarm: Kind<Model, WorkloadCalls>;
};

export const INJECTED_START_FAILURE: Error = new Error('the state machine cannot be created');

export class GroupKinds {
  /** Of the groups with timers and effects. */
  readonly situations: Tally<(typeof APP_SITUATIONS)[number]> = new Tally(
    // A recurring timer would keep its group from ever becoming idle.
    APP_SITUATIONS.filter((name) => name !== 'recurring timer skipped an occurrence'),
  );
  /** The hosts whose next new entry of a list makes the state of its replica wrong. */
  readonly pendingWrongStates: Set<NodeId> = new Set();
  /** The entries that have done so, each with its host. A replay does it again, so no replica may refuse its start. */
  readonly wrongEntries: Set<string> = new Set();
  /** The version that was active when each group was created. */
  readonly firstVersions: Map<number, number> = new Map();
  /** How long each call of `apply` waits on a host, as for a state machine on another thread. */
  readonly applyDelaysMs: Map<NodeId, number> = new Map();
  /** The share of the starts of lists that fail, until the faults end. */
  startFailureRate: number;
  readonly #startFailures: SeededRandom;
  /** The entry at which each item was applied, named by its group's ID and its index. */
  readonly #entries = new Map<string, string>();
  /** The text after each of those entries. */
  readonly #texts = new Map<string, string>();
  /** Like `wrongEntries`, for all entries that were applied. */
  readonly #appliedEntries = new Set<string>();
  readonly #alarms = new Map<number, NodeApp<Model, WorkloadCalls>>();
  readonly #random: SeededRandom;
  readonly #trueMs: () => number;
  readonly #onViolation: (property: string, message: string) => void;

  constructor(random: SeededRandom, trueMs: () => number, onViolation: (property: string, message: string) => void) {
    this.#random = random;
    this.#trueMs = trueMs;
    this.#startFailures = random.fork('start failures');
    this.startFailureRate = this.#startFailures.pick([0, 0, 0, 0, 0, 0, 0, 0.05]);
    this.#onViolation = onViolation;
  }

  /** Returns the kinds of a release whose lists have these versions. If `isFaulty`, the migration of some throws. */
  release(versions: RequestVersions, isFaulty: boolean): SimKinds {
    const [alarms, random, trueMs, onViolation] = [this.#alarms, this.#random, this.#trueMs, this.#onViolation];
    const { situations } = this;
    return {
      list: {
        versions,
        instantiate: async (host, replica) => {
          if (this.#startFailures.chance(this.startFailureRate)) {
            throw INJECTED_START_FAILURE;
          }
          const list = this.#list(replica.id, replica.local.hostId, versions, isFaulty && replica.id % 2 === 0);
          const instance = await list.instantiate(host, replica);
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
          const app =
            alarms.get(id) ?? workload({ random: random.fork(id), effectMaxMs: 20, trueMs, situations, onViolation });
          alarms.set(id, app);
          return app.instantiate(host);
        },
      },
    };
  }

  /** True if any replica has applied the item. */
  wasApplied(item: string): boolean {
    return this.#entries.has(item);
  }

  /** Returns the entry after which a list had this text, or `null`. */
  positionOf(text: string): { readonly group: number; readonly index: number } | null {
    const entry = this.#entries.get(text.slice(text.lastIndexOf('<'))) ?? '';
    const [index = 0, group = 0] = entry.match(/\d+/g)?.map(Number) ?? [];
    return this.#texts.get(entry) === text ? { group, index } : null;
  }

  #list(id: number, host: NodeId, versions: RequestVersions, isFaulty: boolean): SimKinds['list'] {
    const migrate = (state: ListState): undefined => {
      state.version += 1;
      if (isFaulty) {
        throw new Error('a bad row');
      }
    };
    return memoryKind({
      versions,
      migrations: versions.max === 1 ? {} : { 2: migrate },
      initialState: (): ListState => ({ text: '', version: 1, isWrong: false }),
      apply: (state, item: string, { logId, version }) => {
        if (version !== state.version || version < (this.firstVersions.get(id) ?? 1)) {
          this.#onViolation('versions', `${item} ran with version ${version} on a state of version ${state.version}`);
        }
        state.isWrong = this.#isWrongEntry(host, `${host}/${id}/${logId.index}`) || state.isWrong;
        state.text += item;
        this.#check(`entry ${logId.index} of group ${id}`, item, state.text);
        return state.text;
      },
      query: ({ text }, _query: null) => text,
    });
  }

  #isWrongEntry(host: NodeId, entry: string): boolean {
    if (!this.#appliedEntries.has(entry) && this.pendingWrongStates.delete(host)) {
      this.wrongEntries.add(entry);
    }
    this.#appliedEntries.add(entry);
    return this.wrongEntries.has(entry);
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
