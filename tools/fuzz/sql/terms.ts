/** Generates the parts of statements: names, values and expressions. None depends on the clock or on chance when it runs. */
import { types } from 'node:util';
import type { SqlValue } from 'zlayer-sqlite';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { PlainFile, Relation } from './plain-file.ts';

export const CONFLICT_ACTIONS: readonly string[] = ['ABORT', 'IGNORE', 'REPLACE', 'REPLACE', 'FAIL', 'ROLLBACK'];

/** Some of these look like the end of a statement, a comment or a parameter. */
const WORDS = [
  'apple',
  'Apple',
  'pear',
  'plum ',
  'ünï',
  '日本',
  "it's",
  'a;b',
  '--x',
  '/*',
  '?',
  ':a',
  '',
  'end',
  '1',
  '1.0',
];

/** The letter in the names of each kind of object, and how many names it has. Few names make statements collide. */
const NAMES = { table: ['t', 5], virtual: ['x', 3], view: ['v', 2], index: ['i', 6], trigger: ['g', 5] } as const;

/** A weight, and a function that generates the alternative. */
type Alternative<Value> = readonly [weight: number, make: () => Value];

export class Terms {
  readonly random: SeededRandom;
  readonly #prefix: string;
  readonly #schema: Pick<PlainFile, 'relations'>;

  constructor(random: SeededRandom, prefix: string, schema: Pick<PlainFile, 'relations'>) {
    this.random = random;
    this.#prefix = prefix;
    this.#schema = schema;
  }

  /** Returns `text` with the given probability, and otherwise an empty string. */
  maybe(probability: number, text: string): string {
    return this.random.chance(probability) ? text : '';
  }

  oneOf<Value>(...alternatives: readonly Alternative<Value>[]): Value {
    const makers = alternatives.flatMap(([weight, make]) => Array.from({ length: weight }, () => make));
    return this.random.pick(makers)();
  }

  /** Returns at least one of the names. */
  some(names: readonly string[]): readonly string[] {
    return [...new Set([this.random.pick(names), ...this.random.subset(names, 0.4)])];
  }

  /** Returns a name that may or may not exist. */
  name(kind: keyof typeof NAMES): string {
    const [letter, count] = NAMES[kind];
    return `${this.#prefix}${letter}${this.random.below(count)}`;
  }

  /** Returns one of the ways to write a table's name. */
  spelling(name: string): string {
    return this.random.pick([name, name, `"${name}"`, `[${name}]`, `\`${name}\``, `main.${name}`, name.toUpperCase()]);
  }

  /** Returns an existing relation, so that most statements are valid. Without `kinds`, it may be of any kind. */
  relation(...kinds: readonly string[]): Relation {
    const fitting = this.#schema.relations.filter(({ kind }) => kinds.length === 0 || kinds.includes(kind));
    return fitting.length > 0
      ? this.random.pick(fitting)
      : { name: this.name('table'), kind: 'table', columns: ['a'], writable: ['a'] };
  }

  /** Returns one of so few integers that keys and conditions often match. */
  smallInteger(): number {
    return this.random.below(14);
  }

  value(): SqlValue {
    const { random } = this;
    return this.oneOf<SqlValue>(
      [55, () => BigInt(this.smallInteger())],
      [20, () => Array.from({ length: random.integer(1, 3) }, () => random.pick(WORDS)).join(' ')],
      [7, () => null],
      [6, () => random.pick([0.5, -0, 3, 1e300, -2.25, 0.1 + 0.2])],
      [3, () => random.pick([2n ** 53n + 1n, -1n, 2n ** 40n, -(2n ** 62n)])],
      [4, () => Buffer.alloc(random.pick([0, 3, 900, 9000]), random.below(256))],
      [5, () => `${random.pick(WORDS)} `.repeat(random.pick([200, 1500]))],
    );
  }

  literal(): string {
    const value = this.value();
    if (types.isUint8Array(value)) {
      return `zeroblob(${value.length})`;
    }
    return typeof value === 'string' ? `'${value.slice(0, 40).replaceAll("'", "''")}'` : String(value ?? 'NULL');
  }

  expression(columns: readonly string[], depth = 2): string {
    const { random } = this;
    if (depth === 0 || random.chance(0.45)) {
      return random.chance(0.6) ? random.pick(columns) : this.literal();
    }
    const inner = (): string => this.expression(columns, depth - 1);
    return this.oneOf(
      [1, () => `(${inner()} ${random.pick(['+', '-', '*', '%', '&'])} ${inner()})`],
      [1, () => `substr(${inner()} || ${inner()}, 1, 6000)`],
      [1, () => `${random.pick(['lower', 'length', 'typeof', 'trim', 'unicode'])}(${inner()})`],
      [1, () => `coalesce(${inner()}, ${inner()})`],
      [1, () => `CASE WHEN ${this.condition(columns)} THEN ${inner()} ELSE ${inner()} END`],
      [1, () => `CAST(${inner()} AS ${random.pick(['INTEGER', 'TEXT', 'REAL'])})`],
    );
  }

  condition(columns: readonly string[]): string {
    const { random } = this;
    const column = random.pick(columns);
    return this.oneOf(
      [1, () => `${column} ${random.pick(['=', '<', '>', '!=', '>=', 'IS NOT'])} ${this.smallInteger()}`],
      [1, () => `${column} ${random.pick(['<', '!=', 'IS NOT'])} ${this.literal()}`],
      [1, () => `${column} % ${random.integer(2, 4)} = ${random.below(2)}`],
      [1, () => `${column} IS ${this.maybe(0.7, 'NOT ')}NULL`],
    );
  }
}
