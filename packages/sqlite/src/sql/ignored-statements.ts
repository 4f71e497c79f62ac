/**
 * Statements that existing programs and tools send as a matter of course, and that are accepted without effect. They
 * tune storage, which the node manages, or restore SQLite's own tables, and cannot change the result of a query.
 */

/** Setting one of these returns its unchanged value. */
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
/** These act even without a value, and have none to return. */
export const MAINTENANCE_PRAGMAS: ReadonlySet<string> = new Set(['optimize', 'shrink_memory', 'wal_checkpoint']);

/** A spelling that this does not match is checked like any other statement, and rejected. */
const PRAGMA = /^pragma\s+(?:main\.)?(\w+)\s*(?:[=(]\s*['"]?([-\w]+)['"]?\s*\)?\s*)?(?:;|$)/i;
/** Tools that drop or empty every table must not make `Database.position` go back: see position-offset.ts. */
const CLEARS_OFFSET = /^(?:drop\s+table(?:\s+if\s+exists)?|delete\s+from)\s+["`[]?zlayer_offset["`\]]?\s*(?:;|$)/i;
/**
 * A dump of sqlite3 3.53 makes the schema writable only to create `sqlite_sequence`, which exists by then. A statement
 * that does need a writable schema still fails.
 */
const PREPARES_SEQUENCE =
  /^(?:pragma\s+writable_schema\s*=\s*\w+|create table if not exists sqlite_sequence\(name,seq\))\s*(?:;|$)/i;
/** A dump has samples for the query planner if its sqlite3 was built with STAT4. That of Node.js is not. */
const RESTORES_SAMPLES = /^INSERT INTO sqlite_stat4 VALUES\((?:'[^']*'|[\w,])*\)\s*(?:;|$)/;

/** SQLite ignores a pragma that it does not know. */
const NOTHING = 'PRAGMA zlayer_ignored';

export interface IgnoredStatement {
  /** The length of the original statement. */
  readonly length: number;
  /** The SQL to run instead. */
  readonly substitute: string;
}

/** Returns null unless `text` begins with a statement that is ignored. */
export function findIgnored(text: string): IgnoredStatement | null {
  const [statement, spelled = '', value] =
    PREPARES_SEQUENCE.exec(text) ?? PRAGMA.exec(text) ?? CLEARS_OFFSET.exec(text) ?? RESTORES_SAMPLES.exec(text) ?? [];
  if (statement === undefined) {
    return null;
  }
  const name = spelled.toLowerCase();
  const { length } = statement;
  if (TUNING_PRAGMAS.has(name)) {
    return { length, substitute: `PRAGMA ${name}` };
  }
  // Foreign keys are on by default. Where they are off, a transaction is open, in which SQLite ignores the pragma too.
  const enablesForeignKeys = name === 'foreign_keys' && /^(?:on|1|true|yes)$/i.test(value ?? '');
  return name === '' || enablesForeignKeys || MAINTENANCE_PRAGMAS.has(name) ? { length, substitute: NOTHING } : null;
}
