/** Random writes of many groups to a shared log, and a model of the states in which a restart may find each group. */
import assert from 'node:assert/strict';
import { readAll } from '../../../testing/src/conformance/log-store/context.ts';
import { describeFound, issueWrite, LogModel } from '../../../testing/src/conformance/log-store/log-model.ts';
import { LogWriteGenerator } from '../../../testing/src/conformance/log-store/log-write-generator.ts';
import {
  collect,
  publishSnapshot,
  type SampleSnapshot,
  sampleSnapshot,
} from '../../../testing/src/conformance/snapshot-store/context.ts';
import type { SeededRandom } from '../../../testing/src/seeded-random.ts';
import type { GroupId, SharedLog } from '../../src/log/shared-log.ts';
import { openReplica, type Replica, type SharedDisk } from './shared-disk.ts';

interface GroupState {
  readonly log: LogModel;
  readonly snapshot: SampleSnapshot | null;
  readonly wakeAtMs: number | null;
}

const EMPTY: GroupState = { log: new LogModel(), snapshot: null, wakeAtMs: null };

const ACTIONS = { write: 60, read: 8, snapshot: 8, wake: 4, close: 14, erase: 1, timers: 4, scrub: 1 } as const;

class GroupWorkload {
  readonly #id: GroupId;
  readonly #random: SeededRandom;
  readonly #generator: LogWriteGenerator;
  /** The last acknowledged state, and the state after each later write. */
  readonly #possible: GroupState[];
  #replica: Replica | null = null;
  #snapshotCount = 0;

  constructor(id: GroupId, random: SeededRandom, state: GroupState = EMPTY) {
    this.#id = id;
    this.#possible = [state];
    this.#random = random;
    this.#generator = new LogWriteGenerator(random);
  }

  get #state(): GroupState {
    return this.#possible.at(-1) ?? EMPTY;
  }

  async step(log: SharedLog, disk: SharedDisk): Promise<void> {
    const random = this.#random;
    this.#replica ??= await openReplica(log, this.#id);
    const replica = this.#replica;
    const action = random.weighted(ACTIONS);
    if (action === 'write') {
      await Promise.all(Array.from({ length: random.integer(1, 4) }, () => this.#write(replica)));
    } else if (action === 'read') {
      assert.deepEqual(await readAll(replica.store, 1, 2 ** 40, random.pick([1, 5000])), this.#state.log.entries);
    } else if (action === 'snapshot') {
      this.#snapshotCount += 1;
      const snapshot = sampleSnapshot(this.#snapshotCount, random.pick([0, 100, 3000, 3000, 70_000]));
      await this.#change({ snapshot }, () => publishSnapshot(replica.snapshots, snapshot));
    } else if (action === 'timers') {
      disk.timers.fire();
    } else {
      await this.close();
      if (action === 'wake') {
        const wakeAtMs = random.pick([null, random.below(1000)]);
        await this.#change({ wakeAtMs }, () => log.setWakeTime(this.#id, wakeAtMs));
      } else if (action === 'erase') {
        await this.#change(EMPTY, () => log.erase(this.#id));
      } else if (action === 'scrub') {
        assert.equal(await log.scrub(this.#id), true);
      }
    }
  }

  async close(): Promise<void> {
    await this.#replica?.store.close();
    this.#replica = null;
  }

  /** Checks the group after a restart. Returns a successor, since the steps from before a crash may still run. */
  async verify(log: SharedLog): Promise<GroupWorkload> {
    const isSuspect = log.isSuspect(this.#id);
    const { term = 0, wakeAtMs = null } = log.summary(this.#id) ?? {};
    const { store, state, snapshots } = await openReplica(log, this.#id);
    const entries = await readAll(store);
    const reader = await snapshots.latest();
    const bytes = reader && (await collect(reader.chunks(0)));
    await reader?.close();
    const hasLog = ({ log: model }: GroupState): boolean =>
      model.hardState.term === term &&
      model.matches({ state: isSuspect ? { ...state, hardState: model.hardState } : state, entries });
    const found = this.#possible.find(
      (each) => hasLog(each) && each.wakeAtMs === wakeAtMs && each.snapshot?.meta.id === reader?.snapshot.meta.id,
    );
    const expected = this.#possible.map((each) => `${each.log.describe()}; snapshot ${each.snapshot?.meta.id}`);
    assert.ok(found, `group ${this.#id}: ${describeFound({ state, entries })}, but expected\n${expected.join('\n')}`);
    assert.equal(Buffer.compare(bytes ?? Buffer.of(), found.snapshot?.bytes ?? Buffer.of()), 0);
    assert.ok(!isSuspect || (state.hardState.term >= term && state.hardState.lostUpTo !== null));
    const model = found.log.after({ type: 'save-hard-state', hardState: state.hardState });
    const next = new GroupWorkload(this.#id, this.#random.fork('next'), { ...found, log: model });
    next.#snapshotCount = this.#snapshotCount;
    await store.close();
    return next;
  }

  #write(replica: Replica): Promise<void> {
    const write = this.#generator.next(this.#state.log);
    const next = { log: this.#state.log.after(write) };
    if (write.type === 'save-committed') {
      // It resolves at once, and acknowledges nothing.
      this.#possible.push({ ...this.#state, ...next });
      return issueWrite(replica, write);
    }
    return this.#change(next, () => issueWrite(replica, write));
  }

  async #change(changes: Partial<GroupState>, write: () => Promise<unknown>): Promise<void> {
    const next = { ...this.#state, ...changes };
    const possible = this.#possible;
    possible.push(next);
    await write();
    assert.ok(possible.includes(next), 'the writes resolved out of order');
    possible.splice(0, possible.indexOf(next));
  }
}

export class Workload {
  #groups: readonly GroupWorkload[];

  constructor(random: SeededRandom, groupCount: number) {
    this.#groups = Array.from({ length: groupCount }, (_, id) => new GroupWorkload(id, random.fork(id)));
  }

  /** Runs all groups concurrently, and closes them and the log. */
  async run(log: SharedLog, disk: SharedDisk, stepCount: number): Promise<void> {
    const runGroup = async (group: GroupWorkload): Promise<void> => {
      for (let step = 0; step < stepCount; step += 1) {
        await group.step(log, disk);
      }
      await group.close();
    };
    await Promise.all(this.#groups.map(runGroup));
    await log.close();
  }

  async verify(log: SharedLog): Promise<void> {
    this.#groups = await Promise.all(this.#groups.map((group) => group.verify(log)));
    await log.clearLossMark();
  }
}
