/**
 * Adapts `SqliteStateMachine` to the conformance suite, whose requests are numbers. Each number becomes a batch that
 * inserts it. The first machine to receive a number in a given state executes the transaction, and all other machines
 * in that state reuse its batch.
 */
import { msgpackCodec } from 'zlayer-consensus';
import type {
  AppliedState,
  Codec,
  Entry,
  SnapshotMeta,
  StateMachine,
  StateSnapshot,
  StoreIdentity,
} from 'zlayer-consensus/ports';
import { readPosition } from '../../src/replica/position.ts';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import { sql } from '../../src/sql/sql.ts';
import { SqliteStateMachine } from '../../src/state-machine/sqlite-state-machine.ts';

const BATCH_CODEC = msgpackCodec<Uint8Array, ApplyOutcome>();
const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'number'`;

/** Batches by previous batch ID and number. */
const batches = new Map<string, Uint8Array>();

export class NumberMachine implements StateMachine<number, ApplyOutcome> {
  readonly isDurable = true;
  readonly #machine: SqliteStateMachine;
  #codec: Codec<number, ApplyOutcome> | null = null;
  #onBatch: (batch: Uint8Array) => void = () => undefined;
  #lastApply: Promise<unknown> = Promise.resolve();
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

  get snapshotFormats(): readonly string[] {
    return this.#machine.snapshotFormats;
  }

  readNumbers(): unknown {
    const { connection } = this.#machine;
    return connection.get(HAS_TABLE) === undefined ? [] : connection.all(sql`SELECT * FROM number`);
  }

  open(codec: Codec<number, ApplyOutcome>, identity: StoreIdentity): Promise<AppliedState> {
    this.#codec = codec;
    return this.#machine.open(BATCH_CODEC, identity);
  }

  applied(): AppliedState {
    return this.#machine.applied();
  }

  /** Serializes concurrent calls. */
  apply(entries: readonly Entry[]): Promise<readonly (ApplyOutcome | undefined)[]> {
    const results = this.#lastApply.then(() => this.#apply(entries));
    this.#lastApply = results.catch(() => undefined);
    return results;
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

  async #apply(entries: readonly Entry[]): Promise<readonly (ApplyOutcome | undefined)[]> {
    // A closed machine cannot execute a batch, so let it throw its own error.
    if (this.#isClosed) {
      return this.#machine.apply(entries);
    }
    const results: (ApplyOutcome | undefined)[] = [];
    for (const entry of entries) {
      const [result] = this.#machine.apply([entry.kind === 'normal' ? await this.#withBatch(entry) : entry]);
      // The suite expects the same result on every machine, including the one that executed the batch.
      results.push(result === 'confirmed' ? 'applied' : result);
    }
    return results;
  }

  async #withBatch(entry: Entry): Promise<Entry> {
    const number = this.#codec?.decodeRequest(entry.payload) ?? 0;
    const key = `${readPosition(this.#machine.connection).batchId} ${number}`;
    const batch = batches.get(key) ?? (await this.#run(number));
    batches.set(key, batch);
    return { ...entry, payload: BATCH_CODEC.encodeRequest(batch) };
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
