/** The pragmas that a script may set for its own statements. Callers share the connection, so they end with the script. */
import type { DatabaseSync } from 'node:sqlite';
import type { Head } from './sql-text.ts';

/**
 * The flags that only change how statements are compiled or checked, and whose value can be read. `full_column_names` is
 * not among them, because it would rename the columns of the package's own queries.
 */
const NAMES: ReadonlySet<string> = new Set([
  'automatic_index',
  'cell_size_check',
  'count_changes',
  'empty_result_callbacks',
  'ignore_check_constraints',
  'legacy_alter_table',
  'read_uncommitted',
  'recursive_triggers',
  'reverse_unordered_selects',
  'short_column_names',
  'trusted_schema',
]);
const SETTING = /^pragma (?:main \. )?(\w+) [=(] (\w+)(?: \))?$/;
/** The first words of the statements for whose sake a script may set a pragma. */
const USERS: ReadonlySet<unknown> = new Set(['insert', 'replace', 'update', 'delete', 'with', 'alter']);

export class ScriptPragmas {
  readonly #database: DatabaseSync;
  /** The value from before the script, for each pragma that it has set. */
  readonly #initial = new Map<string, unknown>();
  /** The pragmas that have been set since the last statement that could have used them. */
  readonly #unused = new Set<string>();

  constructor(database: DatabaseSync) {
    this.#database = database;
  }

  /** Call for each statement. If it sets one of these pragmas, runs it and returns true. */
  accept({ words, length }: Head): boolean {
    if (this.#unused.size > 0 && USERS.has(words[0])) {
      this.#unused.clear();
    }
    const [, name = '', value] = (length !== null && SETTING.exec(words.join(' '))) || [];
    if (!NAMES.has(name)) {
      return false;
    }
    this.#initial.getOrInsertComputed(name, () => this.#read(name));
    this.#unused.add(name);
    this.#database.exec(`PRAGMA ${name} = '${value}'`);
    return true;
  }

  /** Returns a pragma that the script has changed without using it, and has therefore meant for later calls. */
  findUnused(): string | undefined {
    return this.#unused.values().find((name) => this.#read(name) !== this.#initial.get(name));
  }

  reset(): void {
    for (const [name, value] of this.#initial) {
      this.#database.exec(`PRAGMA ${name} = ${value}`);
    }
  }

  #read(name: string): unknown {
    return this.#database.prepare(`PRAGMA ${name}`).get()?.[name];
  }
}
