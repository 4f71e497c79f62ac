/**
 * Bounds the bytes of the statements that wait for their turn or their commit. The budgets belong to the thread, like
 * its heap, so all databases and tenants share them.
 */
import { MemoryBudget } from '../sql/memory-budget.ts';
import { isBinary, type Sql, type SqlInput } from '../sql/sql.ts';

/** Larger writes have a budget of their own, so that an import or a flood of uploads refuses no ordinary write. */
const SMALL_WRITE_BYTES = 64 * 1024;
/** The approximate memory overhead of one value. */
const VALUE_BYTES = 16;

const OPTIONS = { limit: 'transactions', exemptBytes: 0 };
const budgets: { small?: MemoryBudget; large?: MemoryBudget } = {};

/**
 * Calls `write` at once, and counts the statements until its promise settles.
 * @throws BusyError, without calling `write`, if other writes have used up the budget
 */
export async function admitWrite<T>(statements: readonly (Sql | string)[], write: () => Promise<T>): Promise<T> {
  const bytes = statements.reduce((sum, statement) => sum + sizeOf(statement), 0);
  const size = bytes <= SMALL_WRITE_BYTES ? 'small' : 'large';
  budgets[size] ??= new MemoryBudget(`the ${size} writes that are waiting`, OPTIONS);
  const holding = budgets[size].open();
  holding.add(bytes);
  try {
    return await write();
  } finally {
    holding.release();
  }
}

function sizeOf(statement: Sql | string): number {
  if (typeof statement === 'string') {
    return statement.length;
  }
  const { text, values, named } = statement;
  let bytes = text.length;
  for (const value of named === undefined ? values : [...values, ...Object.values(named)]) {
    bytes += VALUE_BYTES + lengthOf(value);
  }
  return bytes;
}

function lengthOf(value: SqlInput): number {
  if (typeof value === 'string') {
    return value.length;
  }
  return isBinary(value) ? value.byteLength : 0;
}
