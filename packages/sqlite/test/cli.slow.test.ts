import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { openSync, readFileSync, writeSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { runCli } from '../src/cli/run-cli.ts';
import { sql } from '../src/sql/sql.ts';
import { newCluster } from './support/databases.ts';
import { newPath } from './support/replica.ts';

const PROGRAM = fileURLToPath(new URL('../src/cli/main.ts', import.meta.url));
const MIGRATIONS = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
const FILL = sql`WITH RECURSIVE number (value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM number WHERE value < 900)
  INSERT INTO item (text) SELECT printf('%900c', value) FROM number`;

interface Run {
  readonly code: number;
  readonly lines: readonly string[];
}

/** Runs the command in this process, which must have no node open on the same files. */
async function run(...args: readonly string[]): Promise<Run> {
  const lines: string[] = [];
  return { code: await runCli(args, (line) => lines.push(line)), lines };
}

function runInOtherProcess(...args: readonly string[]): Promise<Run> {
  const options = ['--conditions=zlayer-source', PROGRAM, ...args];
  return new Promise((resolve) => {
    const child = execFile(process.execPath, options, (_, stdout) =>
      resolve({ code: child.exitCode ?? -1, lines: stdout.trimEnd().split('\n') }),
    );
  });
}

function newDirectories(t: TestContext): readonly [string, string] {
  const root = dirname(newPath(t));
  return [join(root, '1'), join(root, '2')];
}

describe('the command line', () => {
  test('compares and backs up running nodes, and starts a new cluster from the backup', async (t) => {
    const open = await newCluster(t, 2);
    const directories = newDirectories(t);
    const [first, second] = await Promise.all(
      directories.map((directory, index) => open(index + 1, { directory, migrations: MIGRATIONS })),
    );
    assert.ok(first && second);
    await first.run(FILL);
    await second.read(() => undefined);
    const same = await runInOtherProcess('compare', ...directories);
    assert.equal(same.code, 0, same.lines.join('\n'));
    assert.equal(same.lines[0]?.replace(directories[0], ''), same.lines[1]?.replace(directories[1], ''));
    const backup = newPath(t);
    const written = await runInOtherProcess('backup', directories[0], '--to', backup, '--force');
    assert.deepEqual(written, { code: 0, lines: [`backed up ${directories[0]} to ${backup}`] });
    assert.equal((await run('restore', backup, '--to', directories[0])).code, 1);
    await first.transaction(() => undefined);
    assert.equal((await runInOtherProcess('compare', directories[0], backup)).code, 1, 'nothing to compare');
    // The new cluster finds its migrations already applied.
    const openOther = await newCluster(t, 2);
    const others = newDirectories(t);
    for (const directory of others) {
      assert.equal((await run('restore', backup, '--to', directory)).code, 0);
    }
    const restored = await Promise.all(
      others.map((directory, index) => openOther(index + 1, { directory, migrations: MIGRATIONS })),
    );
    for (const database of restored) {
      await database.read((view) => assert.equal(view.all(sql`SELECT * FROM item`).length, 900));
    }
  });

  test('detects a file that is corrupt or differs from that of another node', async (t) => {
    const open = await newCluster(t, 2);
    const directories = newDirectories(t);
    const databases = await Promise.all(
      directories.map((directory, index) => open(index + 1, { directory, migrations: MIGRATIONS })),
    );
    await databases[0]?.run(FILL);
    await databases[1]?.read(() => undefined);
    await Promise.all(databases.map((database) => database.close()));
    const path = join(directories[1], 'db');
    const at = readFileSync(path).lastIndexOf(Buffer.from('   '));
    writeSync(openSync(path, 'r+'), 'x', at);
    const compared = await run('compare', ...directories);
    assert.deepEqual([compared.code, compared.lines.length], [2, 3]);
    assert.match(compared.lines[2] ?? '', /differs from .* in 1 pages/);
    writeSync(openSync(path, 'r+'), Buffer.alloc(3 * 4096, 1), 0, 3 * 4096, 8 * 4096);
    const checked = await run('verify', ...directories);
    assert.equal(checked.code, 2);
    assert.equal((await run('compare', directories[1], directories[1])).code, 2, 'equally corrupt');
    assert.match(checked.lines.join('\n'), /1: valid.*\n.*2: corrupt/);
    for (const args of [
      [],
      ['compare'],
      ['look', path],
      ['verify', path, '--to', path],
      ['backup', path],
      ['backup', '--to', `${path}-backup`],
      ['backup', path, '--url', '127.0.0.1:1', '--to', `${path}-backup`],
      ['backup', '--url', '127.0.0.1:1', '--ca', path, '--to', `${path}-backup`],
      ['backup', path, path, '--to', `${path}-backup`],
    ]) {
      assert.equal((await run(...args)).code, 64, args.join(' '));
    }
    assert.equal((await run('verify', PROGRAM)).code, 1);
    // The error goes to standard error.
    assert.deepEqual(await runInOtherProcess('backup', path, '--to', path), { code: 1, lines: [''] });
    assert.equal((await run('--help')).code, 0);
  });
});
