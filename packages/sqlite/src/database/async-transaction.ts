/** A transaction that goes on over several turns of the event loop, while all others of the cluster wait. */
import type { CallOptions } from 'zlayer-consensus';
import type { OpenTransaction } from '../replica/open-transaction.ts';
import { awaitWithTimeout } from '../replica/waiting-transaction.ts';
import { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';
import { checkForeignKeys, Transaction } from './transaction.ts';
import type { View } from './view.ts';

export interface AsyncTransactionOptions extends CallOptions {
  /**
   * How long it may stay open; then it is rolled back, and what is done with it throws a TimeoutError. Writes of all nodes
   * wait as long, also when this node dies meanwhile. Default: 5000; at most an hour.
   */
  readonly limitMs?: number | undefined;
  /** With `false` they are checked at the end, so that a table can be made anew to which others refer. Default `true`. */
  readonly enforcesForeignKeys?: boolean | undefined;
}

/** To be ended by `commit` or `rollBack`. After that, or after a failed commit or a timeout, every statement throws. */
export class AsyncTransaction extends Transaction {
  readonly #open: OpenTransaction;
  readonly #connection: () => Connection;
  readonly #before: View;
  readonly #options: AsyncTransactionOptions;
  /** `null` if SQLite sees to the foreign keys. */
  readonly #changesBefore: string | null;

  constructor(open: OpenTransaction, before: View, options: AsyncTransactionOptions) {
    const acquired = Connection.of(open.writer).acquire({ allowsSavepoints: true });
    const connection = (): Connection => {
      // Once the transaction has ended, this throws the reason, such as a timeout.
      void open.writer;
      return acquired();
    };
    super(connection);
    this.#open = open;
    this.#connection = connection;
    this.#before = before;
    this.#options = options;
    this.#changesBefore = options.enforcesForeignKeys === false ? this.#changes() : null;
  }

  /**
   * Resolves when a majority has it on the disk.
   * @throws TimeoutError, SQLite's error of a deferred constraint: nothing was done
   * @throws IndeterminateError: it may be done or not
   */
  async commit(): Promise<void> {
    try {
      // A migrator with nothing to do comes at every start.
      if (this.#changesBefore !== null && this.#changesBefore !== this.#changes()) {
        checkForeignKeys(this, this.#before, 'the transaction');
      }
      this.#connection().release();
      await awaitWithTimeout(() => this.#open.commit(), this.#options);
    } catch (error) {
      this.rollBack();
      throw error;
    }
  }

  /** Throws what a statement would throw if the transaction has ended. */
  assertOpen(): void {
    this.#connection();
  }

  /** Does nothing if it has ended. */
  rollBack(): void {
    this.#open.rollBack();
  }

  /** Tells whether rows or the schema were changed between two calls. */
  #changes(): string {
    const version = this.get(sql`SELECT schema_version FROM pragma_schema_version`)?.['schema_version'];
    return `${this.#connection().counters.total()} ${version}`;
  }

  /** Calls `run`, and commits if its promise resolves. */
  async complete<T>(run: (transaction: Transaction) => Promise<T>): Promise<T> {
    const { signal } = this.#options;
    const onAbort = (): void => this.#open.lose(signal?.reason);
    signal?.addEventListener('abort', onAbort, { once: true });
    try {
      const result = await Promise.race([run(this), this.#open.lost]);
      await this.commit();
      return result;
    } catch (error) {
      this.rollBack();
      throw error;
    } finally {
      signal?.removeEventListener('abort', onAbort);
    }
  }
}
