/** A replicated database, as an application uses it. */
import type { DatabaseSync } from 'node:sqlite';
import type { CallOptions, LogIndex, ReadOptions } from 'zlayer-consensus';
import { checkOptionNames, type OptionNames } from 'zlayer-consensus/internal';
import { writeBackup } from '../file/database-file.ts';
import { Connection, type StatementResult } from '../sql/connection.ts';
import { copySql, type Sql } from '../sql/sql.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import type { DatabaseNode } from '../thread/database-node.ts';
import type { TableChange, WatchOptions } from '../watch/table-changes.ts';
import { AsyncTransaction, type AsyncTransactionOptions } from './async-transaction.ts';
import {
  type Changes,
  runOnce,
  runOnceAsync,
  runStatement,
  runTransaction,
  type Statement,
  type Transaction,
} from './transaction.ts';
import { type Row, View } from './view.ts';

export interface TransactionOptions extends CallOptions {
  /**
   * Chosen by the caller, and the same when it calls again because it does not know what became of the first call: it
   * is done once, and each call resolves with the result of the first. That must be plain data then.
   */
  readonly id?: string | undefined;
}

export interface DatabaseDefaults {
  /** Of transactions. */
  readonly timeoutMs: number;
  /** Transactions with an `id` that the cluster remembers. */
  readonly rememberedMax: number;
}

const CALL_OPTIONS: OptionNames<CallOptions> = { signal: 'signal?', timeoutMs: true };
const TRANSACTION_OPTIONS: OptionNames<TransactionOptions> = { ...CALL_OPTIONS, id: 'text?' };
const BEGIN_OPTIONS: OptionNames<AsyncTransactionOptions> = {
  ...CALL_OPTIONS,
  limitMs: true,
  enforcesForeignKeys: 'flag?',
};
const ASYNC_OPTIONS = { ...BEGIN_OPTIONS, ...TRANSACTION_OPTIONS };
const WATCH_OPTIONS: OptionNames<WatchOptions> = { from: 'count?', signal: 'signal?' };

/**
 * `get`, `all`, `iterate` and `prepare` read what this node has, at once: all that was written through it, and what
 * others wrote up to some moment ago. `read` waits until it is as fresh as wanted. Made by `openDatabase`.
 */
export class Database extends View {
  /** Members, metrics and health. */
  readonly node: DatabaseNode;
  readonly #state: SqliteStateMachine;
  readonly #defaults: DatabaseDefaults;

  constructor(node: DatabaseNode, state: SqliteStateMachine, defaults: DatabaseDefaults) {
    super(() => state.connection);
    this.node = node;
    this.#state = state;
    this.#defaults = defaults;
  }

  /** As `ConsensusNode.read`: by default it sees all that was acknowledged anywhere before the call. */
  read<T>(query: (view: View) => T, options?: ReadOptions): Promise<T> {
    return this.node.read(query, options);
  }

  /**
   * One statement as a transaction, which another node may run. Its values are copied at the call. Resolves and rejects
   * as `transaction`.
   */
  run(query: Sql, options?: TransactionOptions): Promise<Changes> {
    return this.#send('run', query, options);
  }

  /** As `run`, for a statement with RETURNING: resolves with its rows. */
  write<Found = Row>(query: Sql, options?: TransactionOptions): Promise<NoInfer<Found>[]> {
    return this.#send('all', query, options);
  }

  /** As `run`, for tools: resolves with what `execute` would return. */
  executeWrite(query: Sql, options?: TransactionOptions): Promise<StatementResult> {
    return this.#send('execute', query, options);
  }

  /**
   * All or nothing, and as if no other transaction ran at the same time on any node. Resolves with what `run` returns
   * when a majority has it on the disk; every read of this node sees it then. What `run` throws undoes it, and is
   * thrown here.
   *
   * `run` must be synchronous and have no effects but on the database: it is called again when another node was faster.
   * Default of `timeoutMs`: `proposeTimeoutMs` of the configuration.
   * @throws BusyError, TimeoutError, PayloadTooLargeError, StoppedError, the signal's reason: nothing was done
   * @throws IndeterminateError: it may be done or not, or still may be
   */
  async transaction<T>(run: (transaction: Transaction) => T, options: TransactionOptions = {}): Promise<T> {
    checkOptionNames('a transaction', options, TRANSACTION_OPTIONS);
    const { signal, timeoutMs = this.#defaults.timeoutMs, id } = options;
    const { rememberedMax } = this.#defaults;
    const runDeduplicated =
      id === undefined ? run : (transaction: Transaction) => runOnce(transaction, run, { id, rememberedMax });
    return await this.#state.transaction((writer) => runTransaction(Connection.of(writer), runDeduplicated), {
      signal,
      timeoutMs,
    });
  }

  /**
   * As `transaction`, for a function that has to wait for something else: it is called once, and until its promise
   * settles no other transaction of the cluster runs. So keep it short, and don't wait in it for another write.
   * @throws TimeoutError when it was too late, and whatever `transaction` throws
   */
  async transactionAsync<T>(
    run: (transaction: Transaction) => Promise<T>,
    options: AsyncTransactionOptions & TransactionOptions = {},
  ): Promise<T> {
    checkOptionNames('transactionAsync', options, ASYNC_OPTIONS);
    const { id, ...others } = options;
    const { rememberedMax } = this.#defaults;
    const runDeduplicated =
      id === undefined ? run : (transaction: Transaction) => runOnceAsync(transaction, run, { id, rememberedMax });
    return await (await this.begin(others)).complete(runDeduplicated);
  }

  /** The same in steps, as tools want it, without `id`. One that is not ended holds up all writes until its time is over. */
  async begin(options: AsyncTransactionOptions = {}): Promise<AsyncTransaction> {
    checkOptionNames('begin', options, BEGIN_OPTIONS);
    const { signal, limitMs = 5000, timeoutMs = this.#defaults.timeoutMs, enforcesForeignKeys = true } = options;
    const all = { signal, timeoutMs, enforcesForeignKeys };
    const open = await this.#state.openTransaction(limitMs, all);
    return new AsyncTransaction(open, this, all);
  }

  /**
   * How far this node has applied the log: all that it reads. Another one reads as much with `{ consistency: { atLeast
   * } }`. It keeps increasing across a restore, an import and `recover-quorum`, so it is not always the log index.
   * @throws StoppedError after `close`
   */
  get position(): LogIndex {
    return this.#state.position;
  }

  /**
   * Tells which tables have changed, whoever wrote, when this node reads it. Several changes may be told as one, and
   * after a new schema, or a `from` before the first call of this node, all tables count as changed. A call counts as
   * the first when the node had no watch for 10,000 entries of the log. Ends with the database, or by `return`, also
   * while `next` waits.
   *
   * ```ts
   * for await (const { tables, position } of database.watch(['item', 'sale'])) await refresh(tables);
   * ```
   * @throws TypeError for a table that is not there, or is a virtual one; the signal's reason
   * @throws FatalError from `next` if the node stops without `close`
   */
  watch(tables: readonly string[], options: WatchOptions = {}): AsyncGenerator<TableChange, void> {
    checkOptionNames('watch', options, WATCH_OPTIONS);
    return this.#state.watch(tables, options);
  }

  /**
   * Copies the database into a file of its own, which is whole or not there, while reads and writes go on. It replaces
   * what was at `path`; of several that go there at the same time, the one that ends last stays.
   * @throws SnapshotError when the database is closed before all was copied, or the disk is full
   * @throws ReplicaFileError `LOCKED` when the database at `path` is open
   */
  async backup(path: string): Promise<void> {
    const snapshot = await this.#state.snapshot();
    try {
      await writeBackup(path, snapshot.chunks());
    } finally {
      await snapshot.close();
    }
  }

  /** Hands over the leadership if this node has it, and closes the database. Safe to call twice. */
  close(): Promise<void> {
    return this.node.shutdown();
  }

  /** `await using database = ...` closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #send<T>(method: Statement['method'], query: Sql, options: TransactionOptions = {}): Promise<T> {
    checkOptionNames('a write', options, TRANSACTION_OPTIONS);
    const { signal, timeoutMs = this.#defaults.timeoutMs, id } = options;
    const idempotency = id === undefined ? null : { id, rememberedMax: this.#defaults.rememberedMax };
    const statement = { method, query: copySql(query), idempotency };
    // A cast: the caller knows what the method returns.
    const run = (writer: DatabaseSync): T => runStatement(Connection.of(writer), statement) as T;
    return await this.#state.transaction(run, { signal, timeoutMs, statement });
  }
}
