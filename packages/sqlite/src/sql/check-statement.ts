/** Refuses statements that would do something else than they say in a replicated database. */

/** Before a statement: white space, comments, and the ends of statements before it. */
const GAP = /^(?:[\s;]+|--[^\n]*|\/\*[\s\S]*?(?:\*\/|$))*/;
const KEYWORD = /^\w+/;
const PRAGMA = /^pragma\s+(?:\w+\s*\.\s*)?(\w+)/i;
const TEMPORARY = /^create\s+(?:temp(?:orary)?\s|\w+\s+(?:if\s+not\s+exists\s+)?["[`]?temp["\]`]?\s*\.)/i;

/** Parts of a transaction, as ORMs mark them; the package has one of its own. */
const SAVEPOINT =
  /^(?:savepoint|release(?:\s+savepoint)?|rollback(?:\s+transaction)?\s+to(?:\s+savepoint)?)\s+(?!savepoint\b|["'[`]?zlayer)/i;

const TRANSACTION = 'each call of `transaction` is one transaction, which ends with its function';
const OTHER_FILES = 'only one file is replicated';

const REFUSED: ReadonlyMap<string, string> = new Map([
  ...['BEGIN', 'COMMIT', 'END', 'ROLLBACK', 'SAVEPOINT', 'RELEASE'].map((keyword) => [keyword, TRANSACTION] as const),
  ['ATTACH', OTHER_FILES],
  ['DETACH', OTHER_FILES],
  ['VACUUM', 'all of the file would go through the log; `exec` PRAGMA incremental_vacuum in a transaction'],
]);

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
  const keyword = (KEYWORD.exec(text)?.[0] ?? '').toUpperCase();
  if (SAVEPOINT.test(text)) {
    return;
  }
  const pragma = PRAGMA.exec(text)?.[1]?.toLowerCase();
  if (keyword === 'PRAGMA' && !PRAGMAS.has(pragma ?? '')) {
    throw new TypeError(`PRAGMA ${pragma} can't be used in a replicated database: it would hold for one node only`);
  }
  const reason = TEMPORARY.test(text) ? 'a temporary table would be there on one node only' : REFUSED.get(keyword);
  if (reason !== undefined) {
    throw new TypeError(`${keyword} can't be used in a replicated database: ${reason}`);
  }
}
