import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { loadMigrations, type Migrations, readMigrations } from '../src/database/migration-files.ts';
import { type MigrationHistory, planMigrations } from '../src/database/migration-plan.ts';
import { directoryWith } from './support/directory-with.ts';

const textOf = (name: string): string => `SELECT '${name.replace(/^0+/, '')}';`;
const files = (...names: string[]): Migrations => Object.fromEntries(names.map((name) => [name, textOf(name)]));
const recorded = (...names: string[]) => ({ rows: names.map((name) => ({ name, text: textOf(name) })) });
const prisma = (...names: string[]) => ({ prisma: names.map((name) => ({ name, isFinished: true })) });
const drizzle = (...names: string[]) => ({
  drizzleHashes: names.map((name) => createHash('sha256').update(textOf(name)).digest('hex')),
});
const NEW = { hasTables: false };

/** Returns the reason of a refusal, or the names to run and the warnings. Checks that each later step agrees. */
function plan(migrations: Migrations | string, known: Partial<MigrationHistory>, baseline?: string): string {
  const history = { hasTables: true, rows: [], prisma: [], drizzleHashes: [], ...known };
  const set = loadMigrations(migrations, baseline);
  const first = planMigrations(set, history);
  if (first.type === 'refused') {
    return `refused: ${first.reason}`;
  }
  for (let count = 1; count <= first.toRun.length; count += 1) {
    const rows = [...first.toRecord, ...history.rows, ...first.toRun.slice(0, count)];
    const later = planMigrations(set, { ...history, hasTables: true, rows });
    assert.deepEqual(later.type === 'accepted' ? later.toRun : later, first.toRun.slice(count));
  }
  return [...first.toRun.map(({ name }) => name), ...first.warnings.map((text) => `warning: ${text}`)].join();
}

test('different numeric and alphabetical orders are refused only where they matter', () => {
  const all = files('8', '9', '10');
  assert.match(plan(all, recorded('8')), /^refused.* 10 comes before 9 .*leading zeros/);
  assert.match(plan(all, {}, '10'), /^refused.* 8, 9 before the baseline 10/);
  assert.match(plan(all, {}, '9'), /^refused.* 10 before the baseline 9/);
  assert.equal(plan(all, recorded('8', '9')), '10');
  assert.equal(plan(all, recorded('8', '9', '10')), '');
  assert.equal(plan(all, { rows: [...recorded('8', '9').rows, { name: 'zlayer:baseline', text: '9' }] }, '9'), '10');
  for (const names of ['V9__a V10__b', 'V1__a V1.1__b', 'V1__a V1_1__b', '0009_a 00010_b', '9/up 10/up']) {
    assert.match(plan(files(...names.split(' ')), NEW), /^refused.*leading zeros/, names);
  }
  const timestamps = ['20160815133237_a/up', '2017-08-31-230457_b/up', '2025-01-01-000000-0000_c/up'];
  assert.equal(plan(files(...timestamps), NEW), timestamps.join());
});

test('leading zeros make no new migration in any history, baseline or down file', () => {
  for (const history of [recorded('9_a'), recorded('009_a'), prisma('9_a'), drizzle('9_a')]) {
    assert.equal(plan(files('09_a', '9_a_down', '10_b'), history), '10_b');
  }
  assert.equal(plan(files('09_a', '10_b'), {}, '9_a'), '10_b');
  assert.match(plan({ '09_a': 'other' }, recorded('9_a')), /^refused.*09_a was modified/);
  assert.match(plan(files('09_a', '9_a'), NEW), /^refused.*differ only in leading zeros/);
});

test('a recorded migration may be missing, and a new one may sort before applied ones', () => {
  assert.equal(plan(files('2', '3'), recorded('1', '3', '4')), '2');
  assert.equal(plan(files('1', '2', '3'), prisma('1', '3')), '2');
});

test('existing tables need a baseline unless their history matches exactly', () => {
  const failed = { prisma: [...prisma('1').prisma, { name: '2', isFinished: false }] };
  for (const history of [{}, prisma('other'), prisma('1', 'renamed'), failed, drizzle('2'), drizzle('1', 'edited')]) {
    assert.match(plan(files('1', '2', '3'), history), /^refused.*set migrationsBaseline/);
    assert.equal(plan(files('1', '2', '3'), history, '2'), '3');
  }
  assert.equal(plan(files('1', '2'), {}, 'none'), '1,2');
  assert.equal(plan(files('1', '2', '3'), NEW, '2'), '1,2,3');
  assert.equal(plan({ 1: textOf('1'), 2: textOf('1') }, drizzle('1')), '2');
});

test('an unknown hash is refused while files are pending, unless the baseline covers all applied ones', () => {
  const history = { ...drizzle('1', 'edited'), ...recorded('3') };
  assert.equal(plan(files('1', '3'), history), '');
  for (const baseline of [undefined, 'none', '1']) {
    assert.match(plan(files('1', '2', '3', '4'), history, baseline), /^refused.*no file matches the hash/);
  }
  assert.equal(plan(files('1', '2', '3', '4'), history, '3'), '4');
  assert.match(plan(files('1', '2', '3', '4'), history, '4'), /^refused.*too late/);
});

test('a baseline that comes too late is explained', () => {
  assert.match(plan(files('1', '2', '3'), recorded('1'), '2'), /^refused.*'2' comes too late.* not 2\./);
  assert.match(plan(files('1', '2', '3'), recorded('1', '2'), '2'), /^3,warning.*too late/);
  const rows = [...recorded('10').rows, { name: 'zlayer:baseline', text: '10' }];
  assert.match(plan(files('9', '10'), { rows }, '10'), /^refused.*too late/);
});

test('NAME/up.sql stays withheld while other migrations are added', () => {
  for (const history of [recorded('1'), prisma('1')]) {
    assert.match(plan(files('1', '2/up', '3', '4'), history), /^3,4,warning.*2\/up.sql/);
  }
  assert.equal(plan(files('1', '2/up'), NEW), '1,2/up');
});

test('a journal that disagrees and a migration in another language stop only pending migrations', () => {
  const journal = (...tags: string[]) => ({
    'meta/_journal.json': JSON.stringify({ entries: tags.map((tag) => ({ tag })) }),
  });
  const scripts = { '1.sql': textOf('1'), '2.sql': textOf('2') };
  for (const [other, problem] of [
    [journal('1'), 'does not list 2'],
    [journal('1', '2', '3'), 'lists the missing 3'],
    [journal('2', '1'), 'another order for 2, 1'],
    [{ 'meta/_journal.json': '<<<' }, 'cannot be read'],
    [{ '3_fill.go': '' }, '3_fill.go'],
    [{ '3/migration.ts': '' }, '3/migration.ts'],
  ] as const) {
    const directory = directoryWith({ ...scripts, ...other });
    for (const migrations of [directory, { ...readMigrations(directory) }]) {
      assert.match(plan(migrations, recorded('1')), new RegExp(`^refused.*${problem}`));
      assert.match(plan(migrations, recorded('1', '2')), new RegExp(`^warning.*${problem}`));
    }
  }
  const harmless = { ...journal('1', '2'), 'embed.go': '', '2_test.go': '', '2.md': '' };
  assert.equal(plan(directoryWith({ ...scripts, ...harmless }), NEW), '1,2');
});

test('an unknown down marker is refused, but not a comment that mentions the word', () => {
  const withComment = (comment: string): string => plan({ 1: `SELECT 1;\r\n${comment}\r\nSELECT 2;` }, NEW);
  const headings = ['-- down.sql --', '-- Down:', '/* DOWN */', '-- == ROLLBACK SCRIPT ==', '-- Down: drops it'];
  const directives = ['-- +micrate Down', '--//@UNDO', '-- !Downs', '-- tool:down', '-- +goose ENVSUB ON'];
  for (const marker of [...headings, ...directives]) {
    assert.match(withComment(marker), /^refused.*unsupported marker/, marker);
  }
  for (const words of ['round down', 'undo the import', 'no rollback', 'Rollback: none', 'drop-down', 'downloads']) {
    assert.equal(withComment(`-- ${words}`), '1', words);
  }
});

test('a recorded migration may be corrected only from an unknown marker on', () => {
  const rows = [{ name: '1', text: 'SELECT 1;\n-- Down:\nSELECT 2;' }];
  assert.equal(plan({ 1: 'SELECT 1;' }, { rows }), '');
  assert.match(plan({ 1: 'SELECT 3;' }, { rows }), /^refused.*modified/);
});
