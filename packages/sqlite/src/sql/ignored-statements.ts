/**
 * Statements that existing programs and tools routinely send, and that are accepted without effect. Most of them tune
 * storage settings that the node manages itself, or restore SQLite's internal tables.
 */

/** Pragmas that tune storage. An attempt to set one changes nothing, and returns its current value. */
const TUNING_PRAGMAS: ReadonlySet<string> = new Set([
  'analysis_limit',
  'auto_vacuum',
  'busy_timeout',
  'cache_size',
  'cache_spill',
  'journal_mode',
  'journal_size_limit',
  'mmap_size',
  'synchronous',
  'temp_store',
  'threads',
  'wal_autocheckpoint',
]);
/** Pragmas that perform maintenance even when no value is given. They are ignored and return nothing. */
export const MAINTENANCE_PRAGMAS: ReadonlySet<string> = new Set(['optimize', 'shrink_memory', 'wal_checkpoint']);

/** Captures the name and value of a pragma in its usual spellings. Other spellings are left to check-statement.ts. */
const PRAGMA = /^pragma\s+(?:main\.)?(\w+)\s*(?:[=(]\s*['"]?([-\w]+)['"]?\s*\)?\s*)?(?:;|$)/i;
/**
 * Matches a statement that drops or empties `zlayer_offset`, as sent by tools that clear every table. Running it would
 * make `Database.position` decrease: see position-offset.ts.
 */
const CLEARS_OFFSET = /^(?:drop\s+table(?:\s+if\s+exists)?|delete\s+from)\s+["`[]?zlayer_offset["`\]]?\s*(?:;|$)/i;
/**
 * Matches the statements with which a dump of sqlite3 3.53 makes the schema writable and creates `sqlite_sequence`.
 * That table already exists at this point of a dump. A statement that really needs a writable schema still fails.
 */
const PREPARES_SEQUENCE =
  /^(?:pragma\s+writable_schema\s*=\s*\w+|create table if not exists sqlite_sequence\(name,seq\))\s*(?:;|$)/i;
/**
 * Matches the statements with which a dump restores samples for the query planner. The table `sqlite_stat4` exists only
 * if SQLite was built with STAT4, and the SQLite in Node.js is built without it.
 */
const RESTORES_SAMPLES = /^INSERT INTO sqlite_stat4 VALUES\((?:'[^']*'|[\w,])*\)\s*(?:;|$)/;

/** A statement without effect: SQLite ignores a pragma that it does not know. */
const NOTHING = 'PRAGMA zlayer_ignored';

export interface IgnoredStatement {
  /** The length of the original statement. */
  readonly length: number;
  /** The SQL to run instead. */
  readonly substitute: string;
}

/** Returns null unless `text` begins with a statement that is ignored. */
export function findIgnored(text: string): IgnoredStatement | null {
  const match =
    PREPARES_SEQUENCE.exec(text) ?? PRAGMA.exec(text) ?? CLEARS_OFFSET.exec(text) ?? RESTORES_SAMPLES.exec(text);
  if (match === null) {
    return null;
  }
  // Only `PRAGMA` captures a name. The statements that the other patterns match are always ignored.
  const [statement, spelled = '', value] = match;
  const name = spelled.toLowerCase();
  const { length } = statement;
  if (TUNING_PRAGMAS.has(name)) {
    return { length, substitute: `PRAGMA ${name}` };
  }
  // Turning foreign keys on can be ignored. They are off only within certain transactions, and SQLite itself ignores
  // this pragma within a transaction.
  const enablesForeignKeys = name === 'foreign_keys' && /^(?:on|1|true|yes)$/i.test(value ?? '');
  const isIgnored = name === '' || enablesForeignKeys || MAINTENANCE_PRAGMAS.has(name);
  return isIgnored ? { length, substitute: NOTHING } : null;
}
