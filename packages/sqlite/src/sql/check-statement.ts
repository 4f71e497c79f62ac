/** Refuses statements that would do something else than they say in a replicated database. */
import type { DatabaseSync } from 'node:sqlite';

/** Before a statement: white space, comments, and the ends of statements before it. */
const GAP = /^(?:[\s;]+|--[^\n]*|\/\*[\s\S]*?(?:\*\/|$))*/;
const KEYWORD = /^\w+/;
/** A word or a sign, after white space and comments. */
const TOKEN = /(?:\s|--[^\n]*|\/\*[\s\S]*?(?:\*\/|$))*(\w+|\S|$)/gy;
/** Enough for the longest beginning that is looked at. */
const HEAD_TOKENS = 10;

/** SQLite sets most pragmas while it prepares them, also if they are only to be explained. */
const EXPLAIN = /^explain (?:query plan )?/;
const PRAGMA = /^pragma (?:\w+ \. )?(\w+)/;
/** Parts of a transaction, as ORMs mark them; the package has one of its own. */
const SAVEPOINT =
  /^(?:savepoint|release(?: savepoint)?|rollback(?: transaction)? to(?: savepoint)?) (?!savepoint\b|(?:["'[`] )?zlayer)/;

/** Only these can be the first to write into the temporary database. */
const MAY_MAKE_TEMPORARY = /^(?:create|analyze|pragma)\b/i;
/** Its number among the databases of a connection. */
const TEMPORARY_DATABASE = 1;

const TRANSACTION = 'each call of `transaction` is one transaction, which ends with its function';
const OTHER_FILES = 'only one file is replicated';

const REFUSED: ReadonlyMap<string, string> = new Map([
  ...['BEGIN', 'COMMIT', 'END', 'ROLLBACK', 'SAVEPOINT', 'RELEASE'].map((keyword) => [keyword, TRANSACTION] as const),
  ['ATTACH', OTHER_FILES],
  ['DETACH', OTHER_FILES],
  ['VACUUM', 'all of the file would go through the log; `exec` PRAGMA incremental_vacuum in a transaction'],
]);

/** The first words of all that may be refused. */
const SUSPECT: ReadonlySet<string> = new Set(['EXPLAIN', 'PRAGMA', ...REFUSED.keys()]);

/** Those that tell something, or set what is in the file. Others would hold for this node's connection only. */
const PRAGMAS: ReadonlySet<string> = new Set([
  'application_id',
  'collation_list',
  'compile_options',
  'database_list',
  'encoding',
  'foreign_key_check',
  'foreign_key_list',
  'freelist_count',
  'function_list',
  'incremental_vacuum',
  'index_info',
  'index_list',
  'index_xinfo',
  'integrity_check',
  'page_count',
  'page_size',
  'quick_check',
  'table_info',
  'table_list',
  'table_xinfo',
  'user_version',
]);

/** The text from its first statement on; empty if there is none. */
export function skipGap(text: string): string {
  return text.slice(GAP.exec(text)?.[0].length);
}

/**
 * `text` must begin with the statement.
 * @throws TypeError saying why it can't be run
 */
export function checkStatement(text: string): void {
  const first = KEYWORD.exec(text)?.[0].toUpperCase();
  // `headOf` knows no strings: from a `/*` in one it would read on through all of a script.
  if (first !== undefined && !SUSPECT.has(first)) {
    return;
  }
  const head = headOf(text).replace(EXPLAIN, '');
  const keyword = (KEYWORD.exec(head)?.[0] ?? '').toUpperCase();
  if (SAVEPOINT.test(head)) {
    return;
  }
  const pragma = PRAGMA.exec(head)?.[1];
  if (keyword === 'PRAGMA' && !PRAGMAS.has(pragma ?? '')) {
    throw new TypeError(`PRAGMA ${pragma} can't be used in a replicated database: it would hold for one node only`);
  }
  const reason = REFUSED.get(keyword);
  if (reason !== undefined) {
    throw new TypeError(`${keyword} can't be used in a replicated database: ${reason}`);
  }
}

/**
 * Asks SQLite which databases one statement would write to, since there are many ways to spell the temporary one:
 * https://sqlite.org/opcode.html#Transaction
 * @throws TypeError when that is among them
 */
export function checkNotTemporary(database: DatabaseSync, text: string): void {
  if (!MAY_MAKE_TEMPORARY.test(text)) {
    return;
  }
  const steps = database.prepare(`EXPLAIN ${text}`).all();
  if (steps.some(({ opcode, p1, p2 }) => opcode === 'Transaction' && p1 === TEMPORARY_DATABASE && p2 !== 0)) {
    const reason = 'it would be there on one node only; use an ordinary table, or WITH';
    throw new TypeError(`what is temporary can't be used in a replicated database: ${reason}`);
  }
}

/** The first words and signs in lower case, with one space between them and no comments. */
function headOf(text: string): string {
  const tokens = text.matchAll(TOKEN);
  return Array.from({ length: HEAD_TOKENS }, () => tokens.next().value?.[1] ?? '')
    .join(' ')
    .toLowerCase();
}
