/**
 * Decides which migrations run, as a pure function of the files and the database's history. A wrong guess would run old
 * SQL on existing rows, so whatever is uncertain is refused.
 */

import { createHash } from 'node:crypto';
import { idOf, listNames, type Migration, type MigrationSet, NO_BASELINE, UP_FILE } from './migration-files.ts';
import { sectionsOf } from './migration-sections.ts';

/** A row of `zlayer_migration`. */
export interface MigrationRow {
  readonly name: string;
  readonly text: string;
}

export interface MigrationHistory {
  /** True if the database has tables of the application. */
  readonly hasTables: boolean;
  readonly rows: readonly MigrationRow[];
  /** The migrations in `_prisma_migrations` that were not rolled back. */
  readonly prisma: readonly { readonly name: string; readonly isFinished: boolean }[];
  /** The SHA-256 of each migration in `__drizzle_migrations`. */
  readonly drizzleHashes: readonly string[];
}

export interface AcceptedPlan {
  readonly type: 'accepted';
  /** The rows to record without running anything, in the transaction of the first migration. */
  readonly toRecord: readonly MigrationRow[];
  readonly toRun: readonly (MigrationRow & { readonly up: readonly string[] })[];
  readonly warnings: readonly string[];
}

/** The reason of a refusal names the files and the remedy. */
export type MigrationPlan = AcceptedPlan | { readonly type: 'refused'; readonly reason: string };

/** The text of this row is the baseline that the database has used. */
const BASELINE_ROW = 'zlayer:baseline';
/** Followed by a hash of Drizzle that matches no file, and that a baseline has accounted for. */
const HASH_ROW = 'zlayer:drizzle:';

const SET_BASELINE = 'set migrationsBaseline to the name of the last migration that the tables have';
const ADD_ZEROS =
  'add leading zeros until the alphabetical order is the numeric one; that never runs an applied migration again';

/** The files, compared with the history. */
interface Comparison extends MigrationSet {
  readonly history: MigrationHistory;
  readonly applied: readonly Migration[];
  readonly modified: readonly Migration[];
  readonly pending: readonly Migration[];
  readonly withheld: readonly Migration[];
  readonly unknownHashes: readonly string[];
  /** True if `NAME/up.sql` may have run without a record: 0.2.0 ignored such files, and so left them to other tools. */
  readonly mayHaveUpFiles: boolean;
  /** The baseline that is in the history. */
  readonly usedBaseline: string | undefined;
}

/** Unless an applied migration was modified, a database without pending migrations is never refused. */
export function planMigrations(set: MigrationSet, history: MigrationHistory): MigrationPlan {
  const found = compare(set, history);
  if (found.modified.length > 0) {
    const reason = `migration ${namesOf(found.modified)} was modified after it was applied: revert it and add a new migration`;
    return { type: 'refused', reason };
  }
  if (found.pending.length === 0) {
    return { type: 'accepted', toRecord: [], toRun: [], warnings: warningsOf(found, []) };
  }
  const covered = found.pending.filter((file) => acceptsBaseline(found, file) && isCovered(found, file, 'name'));
  const others = found.pending.filter((file) => !covered.includes(file));
  const reason =
    set.problems[0] ?? checkHistory(found) ?? checkBaseline(found) ?? checkOrder(others) ?? checkSections(others);
  if (reason !== null) {
    return { type: 'refused', reason: `the pending migrations were not run, because ${reason}` };
  }
  const toRun = others.flatMap(({ name, text, sections }) =>
    sections.type === 'clear' ? [{ name, text, up: sections.up }] : [],
  );
  const toRecord = [...covered, ...baselineRowsOf(found)];
  return { type: 'accepted', toRecord, toRun, warnings: warningsOf(found, covered) };
}

function compare(set: MigrationSet, history: MigrationHistory): Comparison {
  const { rows, prisma, hasTables } = history;
  const rowsById = Map.groupBy(rows, ({ name }) => idOf(name));
  const prismaIds = new Set(prisma.filter(({ isFinished }) => isFinished).map(({ name }) => idOf(name)));
  const hashes = [...history.drizzleHashes];
  // Each hash accounts for one migration, because a later one may have the same text.
  const takeHash = (text: string): boolean => {
    const hash = hashes.length === 0 ? undefined : hashesOf(text).find((own) => hashes.includes(own));
    return hash !== undefined && hashes.splice(hashes.indexOf(hash), 1).length > 0;
  };
  const applied = new Set(set.files.filter(({ id, text }) => rowsById.has(id) || prismaIds.has(id) || takeHash(text)));
  const knownHashes = hashes.length === 0 ? [] : [...applied, ...rows].flatMap(({ text }) => hashesOf(text));
  const mayHaveUpFiles = hasTables && !rows.some(({ name }) => name === BASELINE_ROW || name.endsWith(UP_FILE));
  const withholds = mayHaveUpFiles && set.baseline === undefined && (rows.length > 0 || applied.size > 0);
  const others = set.files.filter((file) => !applied.has(file));
  return {
    ...set,
    history,
    applied: [...applied],
    modified: set.files.filter(({ id, text }) => rowsById.get(id)?.every((row) => !isSameText(row.text, text))),
    pending: others.filter((file) => !(withholds && isUpFile(file))),
    withheld: others.filter((file) => withholds && isUpFile(file)),
    unknownHashes: hashes.filter((hash) => !knownHashes.includes(hash) && !rowsById.has(idOf(HASH_ROW + hash))),
    mayHaveUpFiles,
    usedBaseline: rows.find(({ name }) => name === BASELINE_ROW)?.text,
  };
}

/** True if the history cannot tell whether the tables have this pending migration, so that the baseline decides. */
function acceptsBaseline({ history, applied, unknownHashes, mayHaveUpFiles }: Comparison, file: Migration): boolean {
  const mayBeEdited = unknownHashes.length > 0 && applied.some(({ name }) => name > file.name);
  return (history.hasTables && history.rows.length === 0) || (mayHaveUpFiles && isUpFile(file)) || mayBeEdited;
}

function isCovered({ baseline }: Comparison, file: Migration, order: 'name' | 'numericKey'): boolean {
  return typeof baseline === 'object' && file[order] <= baseline[order];
}

function hasUsedBaseline({ baseline, usedBaseline }: Comparison): boolean {
  return typeof baseline === 'object' && usedBaseline !== undefined && idOf(usedBaseline) === baseline.id;
}

/** Like the other checks, this returns the reason for a refusal, or null. */
function checkHistory(found: Comparison): string | null {
  const { history, baseline, applied, pending, unknownHashes } = found;
  const doubt = `the existing tables may already have ${namesOf(pending)}`;
  // A baseline before an applied migration is left over from an earlier start, and says nothing about these hashes.
  const isCurrent = baseline !== undefined && applied.every((file) => isCovered(found, file, 'numericKey'));
  if (unknownHashes.length > 0 && !isCurrent) {
    return (
      `no file matches the hash ${listNames(unknownHashes)} in __drizzle_migrations, so ${doubt}: ` +
      `restore the file as Drizzle applied it, or ${SET_BASELINE}`
    );
  }
  const mismatch = history.hasTables && history.rows.length === 0 && baseline === undefined && findMismatch(found);
  return mismatch ? `${mismatch}, so ${doubt}: ${SET_BASELINE}, or to '${NO_BASELINE}' to run all of these` : null;
}

/** Says why the histories of Prisma and Drizzle do not account for the tables. */
function findMismatch({ history, applied, pending }: Comparison): string | null {
  const last = applied.at(-1);
  if (last === undefined) {
    return 'the database has no history of these files';
  }
  const unmatched = history.prisma.filter(({ name }) => !applied.some(({ id }) => id === idOf(name)));
  if (unmatched.length > 0) {
    return `${listNames(unmatched.map(({ name }) => name))} in _prisma_migrations has failed, or has no file`;
  }
  // Drizzle takes everything before its latest row as applied, whereas Prisma runs whatever has no row.
  const hasGap = history.drizzleHashes.length > 0 && pending.some(({ numericKey }) => numericKey < last.numericKey);
  return hasGap ? `__drizzle_migrations has ${last.name}, but not all earlier migrations` : null;
}

function checkBaseline(found: Comparison): string | null {
  const { baseline, history, pending } = found;
  if (typeof baseline !== 'object' || !history.hasTables) {
    return null;
  }
  const isAmbiguous = (file: Migration): boolean =>
    isCovered(found, file, 'name') !== isCovered(found, file, 'numericKey');
  const ambiguous = pending.filter((file) => acceptsBaseline(found, file) && isAmbiguous(file));
  if (ambiguous.length > 0) {
    return `the alphabetical and numeric orders disagree on whether to put ${namesOf(ambiguous)} before the baseline ${baseline.name}: ${ADD_ZEROS}`;
  }
  // A file before a baseline that has been used is new, unless 0.3.0 missed it by comparing the names as text.
  const late = pending
    .filter((file) => !acceptsBaseline(found, file) && isCovered(found, file, 'numericKey'))
    .filter((file) => !hasUsedBaseline(found) || isAmbiguous(file));
  return late.length === 0
    ? null
    : `migrationsBaseline '${baseline.name}' comes too late: the database has already recorded migrations, but not ` +
        `${namesOf(late)}. To run these, remove the option. If the tables have them, earlier migrations may have run ` +
        'twice: import the original file into a new database, with the baseline';
}

function checkOrder(files: readonly Migration[]): string | null {
  const copies = [...Map.groupBy(files, ({ id }) => id).values()].find(({ length }) => length > 1);
  if (copies !== undefined) {
    return `the names ${namesOf(copies)} differ only in leading zeros: remove or rename all but one`;
  }
  for (const [index, file] of files.entries()) {
    const next = files[index + 1];
    if (next !== undefined && next.numericKey < file.numericKey) {
      return `${file.name} comes before ${next.name} alphabetically, but after it numerically: ${ADD_ZEROS}`;
    }
  }
  return null;
}

function checkSections(files: readonly Migration[]): string | null {
  const unclear = files.flatMap(({ name, sections }) =>
    sections.type === 'unclear' ? [`migration ${name} has the unsupported marker "${sections.marker}"`] : [],
  );
  return unclear.length === 0 ? null : `${listNames(unclear)}: remove the marker, and any down section after it`;
}

/** The rows that keep later plans from asking for a baseline again. */
function baselineRowsOf({ baseline, usedBaseline, pending, unknownHashes }: Comparison): readonly MigrationRow[] {
  const text = typeof baseline === 'object' ? baseline.name : NO_BASELINE;
  const isFirst = usedBaseline === undefined && (baseline !== undefined || pending.some(isUpFile));
  const names = isFirst || unknownHashes.length > 0 ? [BASELINE_ROW] : [];
  return [...names, ...unknownHashes.map((hash) => HASH_ROW + hash)].map((name) => ({ name, text }));
}

function warningsOf(found: Comparison, covered: readonly Migration[]): readonly string[] {
  const { problems, withheld, baseline, history, unknownHashes } = found;
  const warnings = problems.map((problem) => `the next migration will be refused, because ${problem}`);
  if (withheld.length > 0) {
    warnings.push(
      `the existing tables may already have ${namesOf(withheld)} and so no up.sql was run: ${SET_BASELINE}, or to ` +
        `'${NO_BASELINE}' to run all`,
    );
  }
  const isNeeded = history.rows.length === 0 || covered.length > 0 || unknownHashes.length > 0;
  if (typeof baseline === 'object' && !isNeeded && !hasUsedBaseline(found)) {
    warnings.push(
      `migrationsBaseline '${baseline.name}' comes too late to have an effect: the database has recorded migrations ` +
        'without it. If it was imported, check whether they have run twice',
    );
  }
  return warnings;
}

/**
 * An earlier release may have recorded a migration with a marker that is now refused. New databases need the file to be
 * corrected from that marker on, which must not stop the existing ones.
 */
function isSameText(recorded: string, text: string): boolean {
  if (recorded === text) {
    return true;
  }
  const [before, now] = [withLineEnding(recorded, '\n'), withLineEnding(text, '\n')];
  const sections = sectionsOf(before);
  return sections.type === 'unclear' ? now.startsWith(sections.textBefore) : before === now;
}

function hashesOf(text: string): readonly string[] {
  const spellings = [text, withLineEnding(text, '\n'), withLineEnding(text, '\r\n')];
  return spellings.map((spelling) => createHash('sha256').update(spelling).digest('hex'));
}

/** Git converts line endings on checkout, so the same migration differs between builds on Windows and on Linux. */
function withLineEnding(text: string, ending: string): string {
  return text.replace(/\r?\n/g, ending);
}

function isUpFile({ name }: Migration): boolean {
  return name.endsWith(UP_FILE);
}

function namesOf(files: readonly Migration[]): string {
  return listNames(files.map((file) => (isUpFile(file) ? `${file.name}.sql` : file.name)));
}
