/**
 * Each migration tool migrates a file to a random point of a generated folder. zlayer-sqlite imports that file and
 * continues. It must arrive at the schema and rows at which the tool arrives, or refuse and change nothing.
 */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { promisify } from 'node:util';
import type { Program } from '../../packages/etcd/test/support/cluster.ts';
import { openDatabaseOn } from '../../packages/sqlite/src/open-database.ts';
import { SILENT } from '../../packages/sqlite/test/support/databases.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { Random, TEST_SEED } from '../support/random.ts';
import { MIGRATION_TOOLS, type MigrationTool, type Step, TOOLS_ROOT } from './migration-tools.ts';

const ROUNDS = 4;
/** More than nine, so that numbers without leading zeros have two orders. */
const STEP_COUNT = 12;

interface Trial {
  readonly cwd: string;
  /** The file at the random point. */
  readonly from: string;
  /** The tool's result for the whole folder. */
  readonly expected: string;
  readonly baseline: string | undefined;
}

/** Prints a table of the outcomes, and resolves with true if all are allowed. `TEST_SEED` selects other folders. */
export async function testMigrations(pattern: RegExp): Promise<boolean> {
  mkdirSync(TOOLS_ROOT, { recursive: true });
  const table: Record<string, Record<string, string>> = {};
  const problems: string[] = [];
  for (const [index, [name, tool]] of Object.entries(MIGRATION_TOOLS).entries()) {
    if (pattern.test(name)) {
      console.log(`== migrations: ${name}`);
      const program = await tool.install().catch((error: unknown) => console.log(`cannot install ${name}: ${error}`));
      const random = new Random(100 * TEST_SEED + index);
      table[name] = program
        ? await testTool(tool, program, random, (problem) => problems.push(`${name}, ${problem}`))
        : { 'default names': 'UNTESTED' };
    }
  }
  console.table(table);
  console.log(problems.length === 0 ? 'no tested tool has another result' : `FAILED\n${problems.join('\n')}`);
  return problems.length === 0;
}

async function testTool(
  tool: MigrationTool,
  program: Program,
  random: Random,
  fail: (problem: string) => void,
): Promise<Record<string, string>> {
  const outcomes = new Map<string, string[]>();
  for (let round = 0; round < 2 * ROUNDS; round += 1) {
    const hasDefaultNames = round < ROUNDS;
    const steps = generate(random, hasDefaultNames ? tool.versionOf : String);
    const trial = await runTool(tool, program, steps, 1 + random.below(STEP_COUNT));
    let hasFailed = false;
    for (const baseline of [undefined, trial.baseline]) {
      const column = `${hasDefaultNames ? 'default names' : 'no zeros'}${baseline ? ', baseline' : ''}`;
      const outcome = await importAndContinue({ ...trial, baseline });
      outcomes.set(column, [...(outcomes.get(column) ?? []), outcome]);
      const mayRefuse = !hasDefaultNames || (baseline === undefined && !tool.hasKnownHistory);
      if (outcome !== 'equal' && !(outcome === 'refused' && mayRefuse)) {
        fail(`${column}: ${outcome}; the files are in ${trial.cwd}`);
        hasFailed = true;
      }
    }
    if (!hasFailed) {
      rmSync(trial.cwd, { recursive: true });
    }
  }
  const count = (all: readonly string[]): string =>
    [...Map.groupBy(all.toSorted(), String)].map(([outcome, { length }]) => `${length} ${outcome}`).join(', ');
  return Object.fromEntries([...outcomes].map(([column, all]) => [column, count(all)]));
}

/** The migrations succeed in any order and any number of times, so only the result shows a mistake. */
function generate(random: Random, versionOf: (count: number) => string): readonly Step[] {
  return Array.from({ length: STEP_COUNT }, (_, index) => {
    const change = random.pick([
      `UPDATE app_item SET amount = amount * 3 + ${index};`,
      `CREATE INDEX IF NOT EXISTS app_index${index} ON app_item (amount);`,
      `-- round down\nCREATE TABLE IF NOT EXISTS app_copy${index} AS SELECT amount / 2 AS half FROM app_item;`,
      `CREATE TABLE app_next (step, amount DEFAULT ${index});\nINSERT INTO app_next SELECT * FROM app_item;\n` +
        'DROP TABLE app_item;\nALTER TABLE app_next RENAME TO app_item;',
    ]);
    const insert = `INSERT INTO app_item VALUES (${index}, ${random.below(100)});`;
    const up = ['CREATE TABLE IF NOT EXISTS app_item (step, amount);', insert, change].join('\n');
    return { name: `${versionOf(index + 1)}_change`, up, down: 'DELETE FROM app_item;' };
  });
}

async function runTool(
  tool: MigrationTool,
  [command, ...args]: Program,
  steps: readonly Step[],
  point: number,
): Promise<Trial> {
  const cwd = mkdtempSync(join(TOOLS_ROOT, 'trial-'));
  const write = (folder: string, files: Readonly<Record<string, string>>): void => {
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(cwd, folder, path)), { recursive: true });
      writeFileSync(join(cwd, folder, path), text);
    }
  };
  const migrate = async (some: readonly Step[]): Promise<void> => {
    write('migrations', Object.assign({}, ...some.map(tool.filesOf)));
    write('', tool.otherFilesOf?.(some) ?? {});
    await promisify(execFile)(command, args, { cwd });
  };
  const [file, from] = [join(cwd, 'app.db'), join(cwd, 'partial.db')];
  await migrate(steps.slice(0, point));
  const partial = new DatabaseSync(file);
  partial.prepare('VACUUM INTO ?').run(from);
  partial.close();
  await migrate(steps);
  return { cwd, from, expected: contentsOf(file, /^app_/), baseline: steps[point - 1]?.name };
}

async function importAndContinue({ cwd, from, expected, baseline }: Trial): Promise<string> {
  const [[address = ''], directory] = [await freeAddresses(1), mkdtempSync(join(cwd, 'node-'))];
  const node = { id: 1, address, peers: [address], directory, from, logger: SILENT };
  const file = join(directory, 'db');
  try {
    const options = { ...node, migrations: join(cwd, 'migrations'), migrationsBaseline: baseline };
    await (await openDatabaseOn('application', options)).close();
  } catch (error) {
    if (Object(error).name !== 'TypeError') {
      throw error;
    }
    const allButImport = /^(?!zlayer_(?:position|offset)$)/;
    return contentsOf(file, allButImport) === contentsOf(from, allButImport) ? 'refused' : 'refused after a change';
  }
  return contentsOf(file, /^app_/) === expected ? 'equal' : 'different';
}

/** The schema and the rows of the objects whose names match. */
function contentsOf(path: string, names: RegExp): string {
  const database = new DatabaseSync(path, { readOnly: true });
  try {
    const objects = database.prepare('SELECT type, name, sql FROM sqlite_schema ORDER BY name').all();
    const contents = objects
      .filter(({ name }) => names.test(String(name)))
      .map(({ type, name, sql }) => [sql, type === 'table' && database.prepare(`SELECT * FROM "${name}"`).all()]);
    return JSON.stringify(contents);
  } finally {
    database.close();
  }
}
