/**
 * Adapts `SqliteStateMachine` to the conformance suite, whose requests are numbers. Each number becomes a batch that
 * inserts it. The first machine to receive a number in a given state executes the transaction, and all other machines
 * in that state reuse its batch.
 */
import type {
  AppliedState,
  Commands,
  SnapshotFormat,
  SnapshotMeta,
  StateMachine,
  StateSnapshot,
  StoreIdentity,
} from 'zlayer-consensus/ports';
import { readPosition } from '../../src/replica/position.ts';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../../src/sql/sql.ts';

const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'number'`;

/** Batches by previous batch ID and number. */
const batches = new Map<string, Uint8Array>();

export class NumberMachine implements StateMachine<number, ApplyOutcome> {
  readonly isDurable = true;
  readonly #machine: SqliteStateMachine;
  #onBatch: (batch: Uint8Array) => void = () => undefined;
  #isClosed = false;

  constructor(path: string) {
    this.#machine = new SqliteStateMachine(path);
    this.#machine.connect({
      propose: async (batch) => {
        this.#onBatch(batch);
        return 'duplicate';
      },
    });
  }

  get snapshotFormat(): SnapshotFormat {
    return this.#machine.snapshotFormat;
  }

  readNumbers(): unknown {
    const { connection } = this.#machine;
    return connection.get(HAS_TABLE) === undefined ? [] : connection.all(sql`SELECT * FROM number`);
  }

  open(identity: StoreIdentity): Promise<AppliedState> {
    return this.#machine.open(identity);
  }

  async apply(commands: Commands<number, ApplyOutcome>): Promise<void> {
    // A closed machine cannot execute a batch, so let it throw its own error.
    const command = this.#isClosed ? null : commands.next();
    const batch = command === null ? null : await this.#batchFor(command.request);
    const [outcome] = this.#machine.applySteps([{ entry: batch, applied: commands.applied }]);
    if (outcome !== undefined) {
      // The suite expects the same result on every machine, including the one that executed the batch.
      commands.respond(outcome === 'confirmed' ? 'applied' : outcome);
    }
  }

  snapshot(): Promise<StateSnapshot> {
    return this.#machine.snapshot();
  }

  restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.#machine.restore(meta, codecId, chunks);
  }

  close(): Promise<void> {
    this.#isClosed = true;
    return this.#machine.close();
  }

  async #batchFor(number: number): Promise<Uint8Array> {
    const key = `${readPosition(this.#machine.connection).batchId} ${number}`;
    const batch = batches.get(key) ?? (await this.#run(number));
    batches.set(key, batch);
    return batch;
  }

  #run(number: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      this.#onBatch = resolve;
      const done = this.#machine.transaction((writer) => {
        writer.exec('CREATE TABLE IF NOT EXISTS number (number INTEGER)');
        writer.prepare('INSERT INTO number VALUES (?)').run(number);
      });
      done.catch(reject);
    });
  }
}
