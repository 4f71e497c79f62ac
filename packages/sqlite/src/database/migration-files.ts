/** The conventions with which migration tools name their files, and mark the SQL that reverts a migration. */

import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { lineCommentsOf } from '../sql/sql-text.ts';

/**
 * SQL scripts by name. They run in lexicographic order of their names: `{ '001-items': 'CREATE TABLE item (text)' }`.
 */
export interface Migrations {
  readonly [name: string]: string;
}

/** The end of the name of a migration that was read from `NAME/up.sql`. */
export const UP_FILE = '/up';

/** The comment that begins a section, for goose, dbmate and sql-migrate. */
const SECTION = /^--\s*(?:\+goose\s+|migrate:|\+migrate\s+)(up|down)\b/i;
/** The comments that begin the down section for other tools, and goose's substitution of variables. */
const UNSUPPORTED =
  /^-[-\s]*(?:down(?: migration)?|!downs|\/\/\s*@undo|create above \/ drop below|\+goose envsub on)[-\s]*$/i;

/**
 * Reads migrations from a directory, also through symbolic links. Recognizes `NAME.sql` (Drizzle, goose, dbmate),
 * `NAME.up.sql` (golang-migrate, sqlx), `NAME/migration.sql` (Prisma) and `NAME/up.sql` (Diesel). Ignores down
 * migrations, such as `NAME.down.sql`, and all other files.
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
  return Object.fromEntries(found.map(([name, path]) => [name, readFileSync(path, 'utf8')]));
}

/** Returns the migrations in their order, except those that revert another one. */
export function upMigrationsOf(migrations: Migrations): readonly (readonly [name: string, text: string])[] {
  const normalize = (name: string): string => name.toLowerCase().replace(/\.sql$/, '');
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

/**
 * Returns the parts of a migration that are not in a down section. A marker within a string does not count.
 * @throws TypeError if the migration has a down section that cannot be told from the rest with certainty
 */
export function upSectionsOf(name: string, text: string): readonly string[] {
  const markers: { readonly isUp: boolean; readonly start: number }[] = [];
  for (const { text: comment, start } of lineCommentsOf(text)) {
    const direction = SECTION.exec(comment)?.[1];
    if (direction !== undefined) {
      markers.push({ isUp: direction.toLowerCase() === 'up', start });
    } else if (UNSUPPORTED.test(comment) && beginsLine(text, start) && markers.at(-1)?.isUp !== false) {
      throw new TypeError(
        `migration ${name} has the unsupported marker "${comment.trim()}": remove it, and any down section after it`,
      );
    }
  }
  if (markers.length > 0 && !markers.some(({ isUp }) => isUp)) {
    throw new TypeError(`migration ${name} has a down section, but no up section`);
  }
  return [{ isUp: true, start: 0 }, ...markers].flatMap(({ isUp, start }, index) =>
    isUp ? [text.slice(start, markers[index]?.start)] : [],
  );
}

function beginsLine(text: string, offset: number): boolean {
  return text.slice(text.lastIndexOf('\n', offset) + 1, offset).trim() === '';
}
