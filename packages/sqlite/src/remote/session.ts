/**
 * The state that a SQLite client expects of a connection: its transaction and PRAGMA foreign_keys. Every statement is
 * authorized here, with the role that the connection on which it runs would allow, so a reader's SQL never reaches the
 * write connection.
 */
import { ConsensusError } from 'zlayer-consensus';
import { type Caller, checkAccess } from 'zlayer-consensus/toolkit';
import type { AsyncTransaction } from '../database/async-transaction.ts';
import type { Database } from '../database/database.ts';
import { View } from '../database/view.ts';
import type { Connection } from '../sql/connection.ts';
import type { RemoteConfig } from './options.ts';
import { NO_RESULT, RemoteError, type Statement, type WireResult } from './protocol.ts';
import { type ParsedStatement, parseStatement } from './sql-text.ts';
import { bindValues, checkedText, describeColumns, type Executed, runStatement } from './statement.ts';
import type { Turns } from './statement-limits.ts';

/** What all sessions of a node share. */
export interface Backend {
  readonly database: Database;
  readonly config: RemoteConfig;
  readonly turns: Turns;
}

/** One HTTP request. */
export interface Exchange {
  readonly caller: Caller;
  /** True once the client has closed its connection. */
  readonly isAbandoned: () => boolean;
  /** What is left of `responseBytesMax`. */
  bytesLeft: number;
  /** Set by a BEGIN that failed. The statements that were sent with it must not run outside a transaction. */
  hasFailedBegin: boolean;
}

type Run = (connection: Connection) => Executed;

interface Open {
  readonly transaction: AsyncTransaction;
  readonly role: 'read' | 'write';
}

export class RemoteSession {
  readonly #backend: Backend;
  /**
   * It stays set if the transaction is rolled back without the client's request, until the client ends it. Otherwise the
   * rest of its statements would each be committed on their own.
   */
  #open: Open | null = null;
  #enforcesForeignKeys = true;

  constructor(backend: Backend) {
    this.#backend = backend;
  }

  get isAutocommit(): boolean {
    return this.#open === null;
  }

  async execute(text: string, statement: Statement, exchange: Exchange): Promise<WireResult> {
    const parsed = await this.#parse(text, exchange);
    const { command } = parsed;
    if (exchange.hasFailedBegin) {
      exchange.hasFailedBegin = command.type !== 'commit' && command.type !== 'rollback';
      throw new RemoteError('TRANSACTION_ABORTED', 'the statement was not run, because the BEGIN before it failed');
    }
    if (parsed.opensTransaction && command.type !== 'begin' && this.#open === null) {
      exchange.hasFailedBegin = true;
      throw new RemoteError(
        'SQL_REJECTED',
        'open a transaction with BEGIN, BEGIN IMMEDIATE or BEGIN TRANSACTION READONLY',
      );
    }
    switch (command.type) {
      case 'begin':
        await this.#begin(command.mode, text, exchange);
        return NO_RESULT;
      case 'commit':
      case 'rollback':
        await this.#end(command.type);
        return NO_RESULT;
      case 'foreign-keys':
        authorize(exchange, 'read', text);
        return this.#foreignKeys(command.isOn);
      default:
        authorize(exchange, command.type === 'read' ? (this.#open?.role ?? 'read') : 'write', text);
        return await this.#run(parsed, statement, exchange);
    }
  }

  async describe(text: string, exchange: Exchange): Promise<object> {
    const parsed = await this.#parse(text, exchange);
    authorize(exchange, this.#open?.role ?? 'read', text);
    const { type } = parsed.command;
    const isWrite = type === 'change' || type === 'write';
    const compile: Run = (connection) => ({
      result: { ...NO_RESULT, cols: describeColumns(connection, checkedText(parsed), this.#backend.config) },
      bytes: 0,
    });
    const { cols } = isWrite || type === 'read' ? (await this.#read(compile)).result : NO_RESULT;
    const params = parsed.parameters.map((name) => ({ name }));
    exchange.bytesLeft -= JSON.stringify([params, cols]).length;
    if (exchange.bytesLeft < 0) {
      throw new RemoteError('RESPONSE_TOO_LARGE', 'the descriptions exceed responseBytesMax: send fewer at a time');
    }
    return { params, cols, is_explain: parsed.isExplain, is_readonly: !isWrite };
  }

  /** Rolls back the open transaction, if there is one. */
  close(): void {
    this.#open?.transaction.rollBack();
  }

  async #parse(text: string, exchange: Exchange): Promise<ParsedStatement> {
    if (exchange.isAbandoned()) {
      throw new RemoteError('STREAM_EXPIRED', 'the client has closed its connection');
    }
    return await this.#backend.turns.run(() => parseStatement(text));
  }

  async #begin(mode: 'read' | 'write' | 'deferred', text: string, exchange: Exchange): Promise<void> {
    if (this.#open !== null) {
      throw new RemoteError('SQL_REJECTED', 'a transaction is already open: end it with COMMIT or ROLLBACK');
    }
    exchange.hasFailedBegin = true;
    // A transaction cannot take the write lease later, so a deferred one takes it now if its caller may write.
    const role = mode === 'write' || (mode === 'deferred' && mayWrite(exchange, text)) ? 'write' : 'read';
    authorize(exchange, role, text);
    const transaction = await this.#backend.database.begin({
      limitMs: this.#backend.config.transactionLimitMs,
      readOnly: role === 'read',
      enforcesForeignKeys: role === 'read' || this.#enforcesForeignKeys,
    });
    this.#open = { transaction, role };
    exchange.hasFailedBegin = false;
  }

  /** Needs no authorization of its own: BEGIN had it, and a stream belongs to one caller with one role. */
  async #end(type: 'commit' | 'rollback'): Promise<void> {
    const transaction = this.#open?.transaction;
    if (transaction === undefined) {
      throw new RemoteError('SQL_REJECTED', `cannot ${type}: no transaction is active`);
    }
    this.#open = null;
    try {
      if (type === 'commit') {
        connectionOf(transaction);
        await transaction.commit();
      }
    } finally {
      transaction.rollBack();
    }
  }

  #foreignKeys(isOn: boolean | null): WireResult {
    if (isOn === null) {
      const value = { type: 'integer', value: this.#enforcesForeignKeys ? '1' : '0' } as const;
      return { ...NO_RESULT, cols: [{ name: 'foreign_keys', decltype: null }], rows: [[value]] };
    }
    if (this.#open === null) {
      this.#enforcesForeignKeys = isOn;
    } else if (!isOn && this.#enforcesForeignKeys) {
      // SQLite would ignore it, and a subsequent DROP TABLE would cascade to the referencing rows.
      throw new RemoteError('SQL_REJECTED', 'foreign keys cannot be disabled within a transaction: do it before BEGIN');
    }
    return NO_RESULT;
  }

  async #run(parsed: ParsedStatement, statement: Statement, exchange: Exchange): Promise<WireResult> {
    const { type } = parsed.command;
    const query = { text: checkedText(parsed), values: bindValues(parsed, statement), readsBigInts: true };
    const { config } = this.#backend;
    const options = { config, isChange: type === 'change', wantsRows: statement.wantsRows };
    const run: Run = (connection) => runStatement(connection, query, { ...options, bytesLeft: exchange.bytesLeft });
    const { result, bytes } = await (type === 'read' ? this.#read(run) : this.#write(run));
    exchange.bytesLeft -= bytes;
    return result;
  }

  #read(run: Run): Promise<Executed> {
    const { database, turns } = this.#backend;
    const open = this.#open;
    if (open !== null) {
      return turns.run(() => run(connectionOf(open.transaction)));
    }
    return turns.repeat(() => database.read((view) => turns.tryRun(() => run(View.connectionOf(view)))));
  }

  async #write(run: Run): Promise<Executed> {
    const { database, turns, config } = this.#backend;
    if (this.#open?.role === 'read') {
      throw new RemoteError('SQL_REJECTED', 'cannot write in a read-only transaction');
    }
    if (this.#open !== null) {
      return await writeIn(this.#open.transaction, run, turns);
    }
    if (!this.#enforcesForeignKeys) {
      const options = { limitMs: config.transactionLimitMs, enforcesForeignKeys: false };
      const transaction = await database.begin(options);
      return await transaction.complete(() => writeIn(transaction, run, turns));
    }
    // An interrupted statement fails its whole batch, whose transactions the queue then runs again.
    let timeout: RemoteError | null = null;
    const runUnlessStopped = (view: View): Executed => {
      if (timeout !== null) {
        throw timeout;
      }
      try {
        // As for `Database.run`: a temporary table would end before the caller could use it.
        return run(View.connectionOf(view).acquire({ allowsSavepoints: false })());
      } catch (error) {
        timeout = error instanceof RemoteError && error.code === 'STATEMENT_TIMEOUT' ? error : null;
        throw error;
      }
    };
    // Only an attempt that ran nothing is repeated. An error, such as `INDETERMINATE`, goes to the client.
    return await turns.repeat(() => database.transaction((view) => turns.tryRun(() => runUnlessStopped(view))));
  }
}

async function writeIn(transaction: AsyncTransaction, run: Run, turns: Turns): Promise<Executed> {
  try {
    return await turns.run(() => run(connectionOf(transaction)));
  } catch (error) {
    // The statement has made all its changes before it returns the first row of RETURNING.
    if (error instanceof RemoteError) {
      transaction.rollBack();
    } else {
      rollBackIfEnded(transaction);
    }
    throw error;
  }
}

/** Releases the write lease at once if SQLite has rolled back on its own, as for ON CONFLICT ROLLBACK. */
function rollBackIfEnded(transaction: AsyncTransaction): void {
  try {
    transaction.assertOpen();
  } catch {
    transaction.rollBack();
  }
}

/** @throws RemoteError (`TRANSACTION_ABORTED`) if the transaction has been rolled back */
function connectionOf(transaction: AsyncTransaction): Connection {
  try {
    return View.connectionOf(transaction);
  } catch (error) {
    const reason = ConsensusError.is(error) ? reasonOf(error) : 'a statement failed';
    throw new RemoteError('TRANSACTION_ABORTED', `the transaction was rolled back, and can only be ended: ${reason}`);
  }
}

function reasonOf(error: ConsensusError): string {
  // The library's message would name the option of `begin`.
  return 'timeoutMs' in error ? `it exceeded ${error.timeoutMs} ms (transactionLimitMs)` : error.message;
}

function authorize({ caller }: Exchange, role: 'read' | 'write', text: string): void {
  checkAccess(caller, { method: 'sql', role, argument: text });
}

function mayWrite(exchange: Exchange, text: string): boolean {
  try {
    authorize(exchange, 'write', text);
    return true;
  } catch {
    return false;
  }
}
