/** Runs units and queries on a node, through each call of the API and of the remote port. */
import type { Database, Sql, Transaction, View } from 'zlayer-sqlite';
import { executeRemotely, runRemoteBatch, runRemoteTransaction } from './remote-calls.ts';
import {
  countsResult,
  type Dump,
  dump,
  messageOf,
  type Outcome,
  type ReadMethod,
  type Result,
  returnsRows,
  rowsResult,
  type Statement,
  type Unit,
} from './statement.ts';

export interface Node {
  readonly database: Database;
  /** The address of its port for remote SQL. */
  readonly remoteAddress: string;
}

/** Far longer than the pauses of a busy machine. */
export const LIMIT_MS = 60_000;

/** Ends a transaction's function to roll it back. */
class RollBack extends Error {}

/** Ends a unit at an error that a plain file does not have. Nothing of the unit is applied. */
export class ExpectedRefusal extends Error {}

/**
 * Runs a unit.
 * @param isExpected Recognizes the messages of the errors that a plain file does not have.
 * @throws ExpectedRefusal for such an error
 */
export async function runUnit(node: Node, unit: Unit, isExpected: (message: string) => boolean): Promise<Outcome> {
  const check = (result: Result): Result => {
    if (result.error !== undefined && isExpected(result.error)) {
      throw new ExpectedRefusal(result.error);
    }
    return result;
  };
  const outcome = await send(node, unit, check);
  check({ error: outcome.end });
  return outcome;
}

async function send(
  { database, remoteAddress }: Node,
  unit: Unit,
  check: (result: Result) => Result,
): Promise<Outcome> {
  const [first] = unit.statements;
  switch (unit.method) {
    case 'run':
      return singleOutcome(await write(database, first).catch(errorResult));
    case 'remote':
      return singleOutcome(await executeRemotely(remoteAddress, first));
    case 'exec':
      return { results: [], end: await endOf(database.exec(unit.statements.map(({ text }) => text).join('\n'))) };
    case 'transaction':
    case 'transactionAsync':
      return await transact(database, unit, check);
    case 'remoteBatch':
      return await runRemoteBatch(remoteAddress, unit);
    case 'remoteTransaction':
      return await runRemoteTransaction(remoteAddress, unit, check);
  }
}

export async function runQuery(node: Node, method: ReadMethod, statement: Statement): Promise<Result> {
  if (method === 'remote') {
    return await executeRemotely(node.remoteAddress, statement);
  }
  const { database } = node;
  const all = (view: View) => view.all(sqlOf(statement));
  const reads = {
    all: () => database.read(all),
    iterate: () => database.read((view) => [...view.iterate(sqlOf(statement))]),
    prepare: () =>
      database.read((view) => view.prepare(statement.text, { readBigInts: true }).all([...statement.values])),
    readOnly: () => database.transactionAsync(async (view) => all(view), { limitMs: LIMIT_MS, readOnly: true }),
  };
  return await reads[method]().then(rowsResult, errorResult);
}

export function dumpNode({ database }: Node, prefix: string): Promise<Dump> {
  return database.read((view) => dump((text) => view.all(sqlOf({ text, values: [] })), prefix));
}

async function write(database: Database, statement: Statement): Promise<Result> {
  if (returnsRows(statement)) {
    return rowsResult(await database.write(sqlOf(statement)));
  }
  const { changes, lastInsertRowid } = await database.run(sqlOf(statement));
  return countsResult(statement, changes, lastInsertRowid);
}

async function transact(database: Database, unit: Unit, check: (result: Result) => Result): Promise<Outcome> {
  const results: Result[] = [];
  const finish = (transaction: Transaction): void => {
    // This throws if the last statement has rolled the transaction back.
    executeIn(transaction, { type: 'query', text: 'SELECT 1', values: [] });
    if (!unit.commits) {
      throw new RollBack();
    }
  };
  const run = (transaction: Transaction): void => {
    for (const statement of unit.statements) {
      results.push(check(executeIn(transaction, statement)));
    }
    finish(transaction);
  };
  const runAsync = async (transaction: Transaction): Promise<void> => {
    for (const statement of unit.statements) {
      results.push(check(await Promise.resolve(executeIn(transaction, statement))));
    }
    finish(transaction);
  };
  const call =
    unit.method === 'transaction'
      ? database.transaction(run)
      : database.transactionAsync(runAsync, { limitMs: LIMIT_MS });
  return { results, end: await endOf(call) };
}

/** @throws RollBack if an earlier statement has ended the transaction */
function executeIn(transaction: Transaction, statement: Statement): Result {
  try {
    if (returnsRows(statement)) {
      return rowsResult(transaction.all(sqlOf(statement)));
    }
    const { changes, lastInsertRowid } = transaction.run(sqlOf(statement));
    return countsResult(statement, changes, lastInsertRowid);
  } catch (error) {
    if (messageOf(error).includes('SQLite has rolled the transaction back')) {
      throw new RollBack();
    }
    return errorResult(error);
  }
}

function endOf(call: Promise<void>): Promise<string> {
  return call.then(
    () => 'committed',
    (error: unknown) => (error instanceof RollBack ? 'rolled back' : messageOf(error)),
  );
}

function singleOutcome(result: Result): Outcome {
  return result.error === undefined ? { results: [result], end: 'committed' } : { results: [], end: result.error };
}

function errorResult(error: unknown): Result {
  return { error: messageOf(error) };
}

function sqlOf({ text, values }: Pick<Statement, 'text' | 'values'>): Sql {
  return { text, values, readsBigInts: true };
}
