/**
 * Follows the steps for SQLite migrations in docs/operations/upgrading.md on databases that release
 * 0.5.0 has written. Each must take its next migration with every file run once, or be refused unchanged until the remedy
 * has been applied.
 */
import assert from 'node:assert/strict';
import { readContents, readSteps, scriptOf } from './migrated-file.ts';
import { addRow, convertedDirectory, editHistory } from './migration-guide.ts';
import { CURRENT, type Deployment, type Library, type MigrationOptions } from './upgraded-deployments.ts';

/** The SQL that recreates a database after a tool has applied the first file, and after it has applied three. */
export interface ToolDumps {
  readonly tool: 'prisma' | 'drizzle';
  readonly afterOne: string;
  readonly afterThree: string;
}

export interface UpgradeOptions {
  readonly oldLibrary: Library;
  readonly dumps: readonly ToolDumps[];
  /** If false, the next migration is deployed together with the library, and only the refusals are resolved. */
  readonly followsSteps: boolean;
}

interface Case {
  readonly name: string;
  readonly imported?: string;
  /** The release of the application that opens it with 0.5.0. Default: none does. */
  readonly openedBy?: keyof typeof OLD_RELEASES;
  /** The table that the application then drops. */
  readonly dropped?: string;
}

interface Refusal {
  readonly name: string;
  readonly reason: string;
}

export const nameOf = (step: number): string => `${step}_change`;
/** Drizzle needs the comment between two statements. */
export const textOf = (step: number): string => scriptOf(step).trim().replace('\n', '--> statement-breakpoint\n');

const [RELEASED, NEXT] = [
  [1, 2, 3],
  [1, 2, 3, 4],
];
const NO_HISTORY = 'the existing tables have no history';
const OLD_RELEASES = {
  beforeMerge: releaseOf([1, 3]),
  baselineNone: releaseOf(RELEASED, 'none'),
  baselineLast: releaseOf(RELEASED, nameOf(3)),
  noBaseline: releaseOf(RELEASED),
  baselineFirst: releaseOf(RELEASED, nameOf(1)),
};

/** Resolves with what each database has needed, and closes the deployment. */
export async function upgrade(deployment: Deployment, options: UpgradeOptions): Promise<Record<string, string>> {
  const cases = casesOf(options.dumps);
  const run = new Upgrade(deployment, cases);
  try {
    await run.writeOldData(options.oldLibrary);
    await (options.followsSteps ? run.followSteps() : run.deployLibrary(NEXT));
    await deployment.deploy(CURRENT, releaseOf(NEXT));
    for (const { name } of cases) {
      assert.equal(await deployment.use(name, readSteps), name === 'merged-file' ? '1,3,2,4' : '1,2,3,4', name);
    }
    return Object.fromEntries(cases.map(({ name }) => [name, run.remedies.get(name) ?? 'nothing']));
  } finally {
    await deployment.close();
  }
}

function releaseOf(steps: readonly number[], migrationsBaseline?: string): MigrationOptions {
  const migrations = convertedDirectory(Object.fromEntries(steps.map((step) => [nameOf(step), textOf(step)])));
  return { migrations, migrationsBaseline };
}

function casesOf(dumps: readonly ToolDumps[]): readonly Case[] {
  return [
    { name: 'never-imported', openedBy: 'noBaseline' },
    { name: 'merged-file', openedBy: 'beforeMerge' },
    { name: 'baseline-none', imported: 'CREATE TABLE other (id)', openedBy: 'baselineNone' },
    { name: 'plain-continued', imported: textOf(1), openedBy: 'baselineFirst' },
    { name: 'plain-unopened', imported: textOf(1) },
    ...dumps.flatMap(({ tool, afterOne, afterThree }): Case[] => {
      const dropped = tool === 'prisma' ? '_prisma_migrations' : '__drizzle_migrations';
      return [
        { name: `${tool}-continued`, imported: afterOne, openedBy: 'baselineFirst' },
        { name: `${tool}-unopened`, imported: afterOne },
        { name: `${tool}-complete`, imported: afterThree, openedBy: 'noBaseline' },
        { name: `${tool}-baseline`, imported: afterThree, openedBy: 'baselineLast' },
        { name: `${tool}-dropped-continued`, imported: afterOne, openedBy: 'baselineFirst', dropped },
        { name: `${tool}-dropped-baseline`, imported: afterThree, openedBy: 'baselineLast', dropped },
      ];
    }),
  ];
}

class Upgrade {
  readonly remedies = new Map<string, string>();
  readonly #deployment: Deployment;
  readonly #cases: readonly Case[];
  /** What 0.5.0 has left in each database. */
  readonly #contents = new Map<string, unknown>();

  constructor(deployment: Deployment, cases: readonly Case[]) {
    this.#deployment = deployment;
    this.#cases = cases;
  }

  async writeOldData(library: Library): Promise<void> {
    const write = (name: string, script = ''): Promise<void> =>
      this.#deployment.use(name, async (database) => {
        await database.exec(script);
        this.#contents.set(name, await readContents(database));
      });
    await this.#deployment.deploy(library, {});
    for (const { name, imported } of this.#cases) {
      await write(name, imported);
    }
    for (const [label, release] of Object.entries(OLD_RELEASES)) {
      await this.#deployment.deploy(library, release);
      for (const { name, dropped } of this.#cases.filter(({ openedBy }) => openedBy === label)) {
        await write(name, dropped && `DROP TABLE ${dropped}`);
      }
    }
  }

  async followSteps(): Promise<void> {
    const deployment = this.#deployment;
    // Step 1, which the notes rule out where a tool's table is lost.
    await this.#open(this.#cases.filter(({ dropped }) => dropped === undefined));
    await this.deployLibrary(RELEASED);
    // Step 5.
    const warnings = deployment.warnings.filter((line) => line.includes(NO_HISTORY));
    const warned = this.#cases.filter(({ name }) => warnings.some((line) => line.includes(name)));
    await deployment.deploy(CURRENT, releaseOf(RELEASED, nameOf(3)));
    await this.#open(warned);
    for (const { name } of warned) {
      this.remedies.set(name, 'step 5');
    }
    // The notes now allow the application to drop these tables.
    await deployment.deploy(CURRENT, releaseOf(RELEASED));
    for (const { name } of this.#cases) {
      const script = 'DROP TABLE IF EXISTS _prisma_migrations; DROP TABLE IF EXISTS __drizzle_migrations';
      await deployment.use(name, (database) => database.exec(script));
    }
  }

  /** Steps 2 to 4. */
  async deployLibrary(steps: readonly number[]): Promise<void> {
    const inUse = this.#cases.filter(({ openedBy, dropped }) => openedBy === 'baselineFirst' && dropped === undefined);
    await this.#deployment.deploy(CURRENT, releaseOf(steps), () => this.#open(inUse));
    const refusals: Refusal[] = [];
    for (const { name } of this.#cases) {
      await this.#deployment.use(name, readSteps).catch((error: Error) => {
        assert.equal(error.name, 'TypeError', error);
        refusals.push({ name, reason: error.message });
      });
    }
    await this.#deployment.deploy(CURRENT, {});
    for (const refusal of refusals) {
      assert.deepEqual(await this.#deployment.use(refusal.name, readContents), this.#contents.get(refusal.name));
      this.remedies.set(refusal.name, await this.#resolve(refusal));
    }
  }

  /** Applies the remedy from the table in the notes, and resolves with its name. */
  async #resolve({ name, reason }: Refusal): Promise<string> {
    const deployment = this.#deployment;
    const present = (await deployment.use(name, readSteps)).split(',').map(Number);
    if (reason.includes(NO_HISTORY) && deployment.type === 'nodes') {
      await deployment.deploy(CURRENT, releaseOf(present, nameOf(Math.max(...present))));
      await deployment.use(name, readSteps);
      await deployment.deploy(CURRENT, {});
      return 'baseline';
    }
    const [, early = ''] = /\[(.*)\] were not run, because they sort before/.exec(reason) ?? [];
    const unrecorded = reason.includes(NO_HISTORY) ? present : RELEASED.filter((step) => early.includes(nameOf(step)));
    const absent = unrecorded.filter((step) => !present.includes(step));
    await deployment.use(name, async (database) => {
      await database.exec(absent.map(textOf).join(''));
      await editHistory(
        database,
        unrecorded.flatMap((step) => addRow(nameOf(step), textOf(step))),
      );
    });
    return absent.length > 0 ? 'by hand' : 'rows';
  }

  async #open(cases: readonly Case[]): Promise<void> {
    for (const { name } of cases) {
      await this.#deployment.use(name, readSteps);
    }
  }
}
