/** Reads migrations, by the conventions with which migration tools name their files. */

import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type Sections, sectionsOf } from './migration-sections.ts';

/**
 * SQL scripts by name. They run in lexicographic order of their names: `{ '001-items': 'CREATE TABLE item (text)' }`.
 * Pending migrations whose numbers have another order, such as `9` and `10`, are refused.
 */
export interface Migrations {
  readonly [name: string]: string;
}

export interface Migration {
  readonly name: string;
  /** See `idOf`. */
  readonly id: string;
  /** Sorts as the numbers in the name do. */
  readonly numericKey: string;
  readonly text: string;
  readonly sections: Sections;
}

/** The options `migrations` and `migrationsBaseline`, after they have been read and checked. */
export interface MigrationSet {
  /** In alphabetical order, without down migrations. */
  readonly files: readonly Migration[];
  readonly baseline: Migration | typeof NO_BASELINE | undefined;
  /** Why the directory's own tool would not run exactly these files, each with its remedy. */
  readonly problems: readonly string[];
}

/** The value of `migrationsBaseline` for existing tables that have none of the migrations. */
export const NO_BASELINE = 'none';

/** The end of the name of a migration that was read from `NAME/up.sql`. */
export const UP_FILE = '/up';

/**
 * The key of `MigrationSet.problems` in a result of `readMigrations`. That function cannot throw them, because a database
 * that has all its migrations must still start.
 */
const PROBLEMS = Symbol('problems');

const JOURNAL = 'meta/_journal.json';
const PROGRAM =
  /^v?\d.*(?<![._](?:test|spec)|\.d)\.(?:go|[cm]?[jt]s|py|rb|rs|php|java|kts?|scala|groovy|clj|cs|cr|exs?|lua|pl|sh|swift|dart)$/i;
/** The number of names that a message lists. */
const LISTED_MAX = 10;

/** @throws TypeError if the baseline names no migration; the errors of `readMigrations` */
export function loadMigrations(given: Migrations | string = {}, baseline?: string): MigrationSet {
  const migrations: Migrations & { readonly [PROBLEMS]?: readonly string[] } =
    typeof given === 'string' ? readMigrations(given) : given;
  const problems = migrations[PROBLEMS] ?? [];
  const files = upMigrationsOf(migrations).map(([name, text]) => {
    if (typeof text !== 'string') {
      throw new TypeError(`migration ${name} must be a string of SQL, not of type ${typeof text}`);
    }
    return { name, id: idOf(name), numericKey: numericKeyOf(name), text, sections: sectionsOf(text) };
  });
  if (files.length === 0 && Object.keys(migrations).length > 0) {
    throw new TypeError('the option `migrations` has only down migrations, which are never run');
  }
  if (baseline === undefined || baseline === NO_BASELINE) {
    return { files, baseline, problems };
  }
  const names = [baseline, baseline + UP_FILE, `${baseline}.up`];
  const found = files.find(({ name }) => names.includes(name)) ?? files.find(({ id }) => names.map(idOf).includes(id));
  if (found === undefined) {
    throw new TypeError(`migrationsBaseline must be '${NO_BASELINE}' or the name of a migration, not '${baseline}'`);
  }
  return { files, baseline: found, problems };
}

/**
 * Reads migrations from a directory, also through symbolic links. Recognizes `NAME.sql` (Drizzle, goose, dbmate),
 * `NAME.up.sql` (golang-migrate, sqlx), `NAME/migration.sql` (Prisma) and `NAME/up.sql` (Diesel). Ignores down
 * migrations, such as `NAME.down.sql`, and all other files. If the directory has a numbered migration in another
 * language, or a journal of Drizzle that disagrees with the files, a database refuses to run the result.
 * @param directory the directory to read
 * @returns the text of each file, by its path without `.sql` or `/migration.sql`
 * @throws TypeError if the directory has no migration
 * @throws the file system's error if the directory cannot be read, or has a broken link
 */
export function readMigrations(directory: string): Migrations {
  // A Kubernetes volume keeps its files in folders whose names begin with two dots, and links to them.
  const names = readdirSync(directory).filter((name) => !name.startsWith('..'));
  const paths = names.flatMap((name): (readonly [name: string, path: string])[] => {
    const path = join(directory, name);
    if (!statSync(path).isDirectory()) {
      return name.endsWith('.sql') ? [[name.slice(0, -'.sql'.length), path]] : [];
    }
    const files = readdirSync(path);
    if (files.includes('migration.sql')) {
      return [[name, join(path, 'migration.sql')]];
    }
    return files.includes('up.sql') ? [[name + UP_FILE, join(path, 'up.sql')]] : [];
  });
  const found = upMigrationsOf(Object.fromEntries(paths));
  if (found.length === 0) {
    throw new TypeError(
      `${directory} has no migrations: expected NAME.sql, NAME.up.sql, NAME/migration.sql or NAME/up.sql; down ` +
        'migrations are never run',
    );
  }
  const problems = [
    ...checkLanguages(directory, names),
    ...checkJournal(
      directory,
      found.map(([name]) => name),
    ),
  ];
  const migrations = Object.fromEntries(found.map(([name, path]) => [name, readFileSync(path, 'utf8')]));
  return problems.length === 0 ? migrations : { ...migrations, [PROBLEMS]: problems };
}

/** Identifies a migration: its name without leading zeros, so that adding them does not make it a new one. */
export function idOf(name: string): string {
  return name.replace(/(?<!\d)0+(?=\d)/g, '');
}

export function listNames(names: readonly string[]): string {
  const rest = names.length > LISTED_MAX ? ` and ${names.length - LISTED_MAX} more` : '';
  return names.slice(0, LISTED_MAX).join(', ') + rest;
}

function numericKeyOf(name: string): string {
  // Diesel ignores the dashes in its timestamps, and its older ones have none.
  const id = idOf(name.replace(/^(\d{4})-(\d\d)-(\d\d)-(\d{6})/, '$1$2$3$4'));
  // Version 1.1, which Flyway also spells V1_1, comes after version 1.
  const dotted = id.replace(/(?<=^v?[\d.]+)\.(?=\d)|(?<=^v[\d_]*\d)_(?=\d)/gi, '~');
  return dotted.replace(/\d+/g, (digits) => String(digits.length).padStart(3, '0') + digits);
}

function checkLanguages(directory: string, names: readonly string[]): readonly string[] {
  const paths = names.flatMap((name) => {
    if (!statSync(join(directory, name)).isDirectory()) {
      return [name];
    }
    const files = readdirSync(join(directory, name));
    return files.includes('migration.sql') || files.includes('up.sql') ? [] : files.map((file) => `${name}/${file}`);
  });
  const programs = paths.filter((path) => PROGRAM.test(path));
  const remedy = 'move them out of the directory, and add their changes as SQL that is also safe where they have run';
  return programs.length === 0 ? [] : [`some migrations are not SQL (${listNames(programs)}): ${remedy}`];
}

/** Drizzle runs the files that its journal lists, in that order. */
function checkJournal(directory: string, names: readonly string[]): readonly string[] {
  if (!existsSync(join(directory, JOURNAL))) {
    return [];
  }
  const remedy = "make it list exactly the files, in alphabetical order, or use Drizzle's own migrator";
  let tags: readonly string[];
  try {
    const { entries } = JSON.parse(readFileSync(join(directory, JOURNAL), 'utf8'));
    tags = entries.map((entry: unknown) => String(Object(entry).tag));
  } catch (error) {
    return [`${JOURNAL} cannot be read (${error}): ${remedy}`];
  }
  const [tagIds, ids] = [tags.map(idOf), names.map(idOf)];
  const differences = {
    'does not list': names.filter((name) => !tagIds.includes(idOf(name))),
    'lists the missing': tags.filter((tag) => !ids.includes(idOf(tag))),
    'has another order for': tags.filter((tag, index) => idOf(tag) !== ids[index]),
  };
  const [kind, differing] = Object.entries(differences).find(([, { length }]) => length > 0) ?? [];
  return differing === undefined ? [] : [`${JOURNAL} ${kind} ${listNames(differing)}: ${remedy}`];
}

/** Returns the migrations in their order, except those that revert another one. */
function upMigrationsOf(migrations: Migrations): readonly (readonly [name: string, text: string])[] {
  const normalize = (name: string): string =>
    idOf(name)
      .toLowerCase()
      .replace(/\.sql$/, '');
  const names = Object.keys(migrations).map(normalize);
  return Object.entries(migrations)
    .filter(([name]) => !isDown(normalize(name), names))
    .sort(([left], [right]) => (left < right ? -1 : 1));
}

function isDown(name: string, names: readonly string[]): boolean {
  // `003_scale_down` may be an ordinary migration, so these two forms count only beside the migration that they revert.
  const [, stem, separator] = /^(.*)([-_])(?:down|undo|rollback)$/.exec(name) ?? [];
  const [, flywayVersion] = /^u([\d._]+?__)/.exec(name) ?? [];
  return (
    /(?:^|[./])(?:down|undo|rollback)(?:\.|$)/.test(name) ||
    (stem !== undefined && (names.includes(stem) || names.includes(`${stem}${separator}up`))) ||
    (flywayVersion !== undefined && names.some((other) => other.startsWith(`v${flywayVersion}`)))
  );
}
