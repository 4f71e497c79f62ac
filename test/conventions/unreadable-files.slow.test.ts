/** A file that cannot be read must not be taken for a missing one, which would make a node start without its data. */
import assert from 'node:assert/strict';
import { globSync, readFileSync, renameSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { inspectStorage, verifyStorage } from 'zlayer-consensus/offline';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { checkEmpty } from '../../packages/consensus/src/adapters/storage/fill-directory.ts';
import { resolveOptions } from '../../packages/etcd/src/start/resolve-options.ts';
import { resolveStore } from '../../packages/sqlite/src/backup/store.ts';
import { readMigrations } from '../../packages/sqlite/src/database/migration-files.ts';
import { directoryWith } from '../../packages/sqlite/test/support/directory-with.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type Setting, STARTERS } from './subjects.ts';

/** For each way to start, the files and folders that it needs. */
const NEEDED: Readonly<Record<string, readonly string[]>> = {
  startNode: ['begun.json', 'moved.json', 'log', 'log/*', 'snapshots', 'snapshots/*'],
  startCoordination: ['state', 'state/state-*', 'state/state-*/data.mdb', 'state/state-*/log'],
  openDatabase: ['db', 'db-node', 'db-status'],
  startHost: ['groups', 'groups/{journal,archive,snapshots}', 'groups/{journal,archive}/*'],
};

/** Starts a service, makes its calls, and shuts it down. */
async function run(name: string, setting: Setting): Promise<void> {
  const { service, calls } = await (STARTERS[name] ?? assert.fail(name))(setting, {});
  try {
    for (const call of Object.values(calls)) {
      await call();
    }
  } finally {
    await service.shutdown();
  }
}

async function stopped(name: string): Promise<Setting> {
  const [address = ''] = await freeAddresses(1);
  const setting = { directory: join(temporaryDirectory(), 'data'), address, logger: SILENT_LOGGER };
  await run(name, setting);
  writeFileSync(join(setting.directory, 'moved.json'), '{}');
  return setting;
}

/** Checks that `work` fails with the real cause while `path` is a link to itself, which not even root can read. */
async function assertFailsWithout(path: string, work: () => Promise<unknown>): Promise<void> {
  const aside = join(temporaryDirectory(), 'aside');
  renameSync(path, aside);
  symlinkSync(basename(path), path);
  await assert.rejects(work, (error) => inspect(error, { depth: 5 }).includes('ELOOP'), path);
  rmSync(path);
  renameSync(aside, path);
}

function contentsOf(directory: string, patterns: readonly string[]): Map<string, Buffer | null> {
  const paths = globSync([...patterns], { cwd: directory }).map((name) => join(directory, name));
  return new Map(paths.map((path) => [path, statSync(path).isFile() ? readFileSync(path) : null]));
}

for (const [name, patterns] of Object.entries(NEEDED)) {
  test(`${name} fails while a file cannot be read, changes no other file, and starts afterwards`, async () => {
    const setting = await stopped(name);
    const before = contentsOf(setting.directory, patterns);
    assert.ok(before.size >= patterns.length);
    for (const path of before.keys()) {
      await assertFailsWithout(path, () => run(name, setting));
    }
    assert.deepEqual(contentsOf(setting.directory, patterns), before);
    await run(name, setting);
  });
}

test('the offline tools do not report an unreadable folder as empty', async () => {
  const { directory } = await stopped('startNode');
  for (const folder of ['.', 'log', 'snapshots']) {
    await assertFailsWithout(join(directory, folder), () => inspectStorage({ directory }));
    await assertFailsWithout(join(directory, folder), () => verifyStorage({ directory }));
  }
});

test('a backup store in a directory does not report an unreadable object or folder as missing', async () => {
  const directory = temporaryDirectory();
  const store = resolveStore(directory);
  await store.put('snapshots/object', Uint8Array.of(1));
  await assertFailsWithout(join(directory, 'snapshots/object'), () => store.get('snapshots/object'));
  await assertFailsWithout(join(directory, 'snapshots'), () => Readable.from(store.list('snapshots/')).toArray());
  assert.equal(await store.get('snapshots/absent'), null);
});

test("an unreadable folder among Prisma's migrations is not skipped", async () => {
  const directory = directoryWith({ '1_create/migration.sql': '', '2_change/migration.sql': '' });
  await assertFailsWithout(join(directory, '2_change'), async () => readMigrations(directory));
});

test("zlayer-etcd does not start empty beside etcd's own data files if it cannot read them", async () => {
  const dataDir = directoryWith({ 'member/snap/db': '' });
  await assertFailsWithout(join(dataDir, 'member'), async () => resolveOptions({ dataDir }));
});

test('a restore does not take an unreadable target for an empty one', async () => {
  const { directory } = await stopped('startNode');
  await assertFailsWithout(directory, () => checkEmpty(directory, []));
});
