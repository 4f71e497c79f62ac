/** A database on an in-memory log. The test controls when it applies an entry. Nothing renews its write lease. */
import { copyFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { BaseDatabase } from '../../src/database/database.ts';
import { DatabaseReader, type NodeServices } from '../../src/node/thread/database-node.ts';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import type { Proposer } from '../../src/replica/state-machine/entry-proposer.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { newPath } from '../support/replica.ts';
import { applyEntries } from '../support/steps.ts';

const CODEC = msgpackCodec<Uint8Array, ApplyOutcome>();

export const TIMEOUT_MS = 600_000;

/** For a database without a consensus thread, whose local reads are never refused. */
const WITHOUT_NODE: NodeServices = {
  checkLocalRead: () => undefined,
  checkWatch: () => undefined,
  markRunning: async () => () => undefined,
  isRunning: async () => false,
};

export class ManualDatabase extends BaseDatabase {
  readonly path: string;
  readonly machine: SqliteStateMachine;
  readonly #log: Entry[];
  /** Replace it to withhold or refuse entries. */
  propose: (entry: Uint8Array) => unknown = (entry) => this.append(entry);
  /** Called for each linearizable read, which by default applies nothing. */
  onRead: () => void = () => undefined;

  private constructor(path: string, log: Entry[], machine: SqliteStateMachine) {
    super(
      new DatabaseReader(async () => this.onRead(), machine),
      machine,
      {
        timeoutMs: TIMEOUT_MS,
        maxIdempotencyKeys: 10,
        localReads: true,
      },
      WITHOUT_NODE,
    );
    this.path = path;
    this.machine = machine;
    this.#log = log;
  }

  static async open(path: string, log: Entry[], renewLease?: Proposer['renewLease']): Promise<ManualDatabase> {
    const database = new ManualDatabase(path, log, new SqliteStateMachine(path));
    const proposed = new WeakSet<Uint8Array>();
    const propose = async (entry: Uint8Array): Promise<ApplyOutcome> => {
      // Retries depend on the real clock, and this log loses nothing.
      if (proposed.has(entry)) {
        return await new Promise(() => undefined);
      }
      proposed.add(entry);
      database.propose(entry);
      return 'duplicate';
    };
    database.machine.connect({ propose, ...(renewLease && { renewLease }) });
    await database.machine.open({ nodeId: 1, clusterName: 'a', instanceId: 'a', clusterId: 'a' });
    return database;
  }

  /** Number of entries that it has not applied. */
  get behind(): number {
    return this.#log.length - this.machine.applied().lastApplied.index;
  }

  append(entry: Uint8Array): void {
    const logId = { term: 1, index: this.#log.length + 1 };
    this.#log.push({
      logId,
      count: 1,
      kind: 'normal',
      timeMs: 0,
      payload: CODEC.encodeRequest(entry),
      membership: null,
    });
  }

  /** Applies up to `count` entries. */
  catchUp(count: number = this.behind): void {
    const { index } = this.machine.applied().lastApplied;
    applyEntries(this.machine, this.#log.slice(index, index + count));
  }

  /** Copies the files as a killed process would leave them, and returns the path of the copy. */
  copyFiles(t: TestContext): string {
    const path = newPath(t);
    for (const end of ['', '-wal', '-node']) {
      copyFileSync(this.path + end, path + end);
    }
    return path;
  }

  override close(): Promise<void> {
    return this.machine.close();
  }
}
