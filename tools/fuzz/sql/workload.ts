/** Combines generated statements into units, and gives them values. */
import { query, rankChange, rowChange } from './row-statements.ts';
import { schemaChange } from './schema-changes.ts';
import { control, type Statement, type Unit } from './statement.ts';
import type { Terms } from './terms.ts';

/** How many earlier statements of each type are kept for repetition. */
const REMEMBERED_MAX = 25;

/** Matches a parameter, and the strings and comments in which a `?` is none. */
const PARAMETER_OR_QUOTED = /'[^']*'|\/\*.*?\*\/|--.*|\?/g;

export class Workload {
  readonly #terms: Terms;
  /** Statements are repeated, so that the nodes run them from their caches after the schema has changed. */
  readonly #earlier: Readonly<Record<'change' | 'query', string[]>> = { change: [], query: [] };

  constructor(terms: Terms) {
    this.#terms = terms;
  }

  /** @param schemaShare The probability that a single statement changes the schema. With 0, no statement does. */
  unit(schemaShare: number): Unit {
    const { random } = this.#terms;
    if (random.chance(0.01)) {
      const statement = { type: 'change', text: rankChange(this.#terms), values: [] } as const;
      return { method: 'run', statements: [statement], commits: true };
    }
    if (random.chance(0.6)) {
      const statement = random.chance(schemaShare) ? this.#schemaChange() : this.#change();
      return { method: random.weighted({ run: 3, remote: 1 }), statements: [statement], commits: true };
    }
    const method = random.weighted({
      transaction: 2,
      transactionAsync: 1,
      exec: 1,
      remoteBatch: 1,
      remoteTransaction: 1,
    });
    const changesSchema = schemaShare > 0;
    const changesColumns = changesSchema && random.chance(0.25);
    const statements = changesColumns ? this.#readsAroundColumnChanges() : this.#transaction(changesSchema);
    if (method === 'exec') {
      const script = statements.map((statement) => this.#forScript(statement));
      return { method, statements: [this.#forScript(this.#change()), ...script], commits: true };
    }
    const [first = this.#change(), ...rest] = statements;
    return { method, statements: [first, ...rest], commits: method === 'remoteBatch' || random.chance(0.85) };
  }

  query(): Statement {
    return this.#newOrRepeated('query', query);
  }

  #change(): Statement {
    return this.#newOrRepeated('change', rowChange);
  }

  #schemaChange(): Statement {
    return { type: 'schema', text: this.#decorated(schemaChange(this.#terms)), values: [] };
  }

  #newOrRepeated(type: 'change' | 'query', generate: (terms: Terms) => string): Statement {
    const { random } = this.#terms;
    const earlier = this.#earlier[type];
    const isRepeated = earlier.length > 0 && random.chance(0.35);
    const text = isRepeated ? random.pick(earlier) : this.#decorated(generate(this.#terms));
    earlier[random.below(Math.min(REMEMBERED_MAX, earlier.length + 1))] = text;
    const parameters = (text.match(PARAMETER_OR_QUOTED) ?? []).filter((found) => found === '?');
    return { type, text, values: parameters.map(() => this.#terms.value()) };
  }

  /** Adds white space, comments and semicolons, which the nodes must skip when they classify a statement. */
  #decorated(text: string): string {
    const terms = this.#terms;
    const before = terms.maybe(0.15, terms.random.pick(['\n  ', '-- why?\n', '/* BEGIN; */ ']));
    return before + text + terms.maybe(0.2, terms.random.pick([';', ' ;\n', ' /* :a */']));
  }

  /** A script has no parameters, and ends each statement with a semicolon. */
  #forScript({ type, text }: Statement): Statement {
    const withLiterals = text.replace(PARAMETER_OR_QUOTED, (found) => (found === '?' ? this.#terms.literal() : found));
    return { type, text: `${withLiterals}\n;`, values: [] };
  }

  /**
   * Returns a transaction that repeats one query while its columns change, because a node caches them. The changes come
   * from ALTER TABLE, from a temporary table that hides the real one, and from rollbacks to a savepoint.
   */
  #readsAroundColumnChanges(): readonly Statement[] {
    const { random } = this.#terms;
    const { name, columns } = this.#terms.relation('table');
    const read: Statement = { type: 'query', text: `SELECT * FROM ${name}`, values: [] };
    const change = (): readonly Statement[] => {
      const added = random.pick(['p', 'q', 'r']);
      if (random.chance(0.3)) {
        return [control(`CREATE TEMP TABLE ${name} AS SELECT 1 AS ${added}`), read, control(`DROP TABLE temp.${name}`)];
      }
      const old = random.pick(columns.filter((column) => column !== 'id').concat('a'));
      const action = random.pick([`RENAME COLUMN ${old} TO ${added}`, `ADD COLUMN ${added}`, `DROP COLUMN ${old}`]);
      return [{ type: 'schema', text: `ALTER TABLE ${name} ${action}`, values: [] }];
    };
    const steps = Array.from({ length: random.integer(1, 3) }, () => {
      if (random.chance(0.5)) {
        return [...change(), read];
      }
      return [control('SAVEPOINT s'), ...change(), read, control('ROLLBACK TO s'), read, control('RELEASE s')];
    });
    return [read, ...steps.flat()];
  }

  /** Returns the statements of a transaction, which may use a savepoint and a temporary table. */
  #transaction(changesSchema: boolean): readonly Statement[] {
    const { random } = this.#terms;
    const statements = Array.from({ length: random.integer(1, 6) }, () => {
      if (random.chance(0.25)) {
        return this.query();
      }
      return changesSchema && random.chance(0.3) ? this.#schemaChange() : this.#change();
    });
    if (random.chance(0.3)) {
      const begin = random.below(statements.length);
      const end = random.pick([['RELEASE s'], ['ROLLBACK TO s', 'RELEASE s'], ['ROLLBACK TO s'], []]);
      statements.splice(random.integer(begin + 1, statements.length), 0, ...end.map(control));
      statements.splice(begin, 0, control('SAVEPOINT s'));
    }
    if (random.chance(0.08)) {
      const { name, writable } = this.#terms.relation('table');
      const copied = `SELECT ${writable} FROM ${name} ORDER BY ${writable} LIMIT 9`;
      statements.unshift(control(`CREATE TEMP TABLE kept AS ${copied}`));
      statements.push(
        control(`INSERT OR IGNORE INTO ${name} (${writable}) SELECT * FROM kept`),
        control('DROP TABLE kept'),
      );
    }
    return statements;
  }
}
