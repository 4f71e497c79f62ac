/** `compact` on the directory of a real node. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { compactState, table, tableBuilder } from 'zlayer-consensus-lmdb';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { runCommand } from './fake-terminal.ts';

const { command, query, define } = tableBuilder({ notes: table<{ id: number; text: string }>().key('id') });
const IDS = Array.from({ length: 4000 }, (_, id) => id);
const app = define({
  commands: {
    fill: command({ run: (db) => IDS.map((id) => db.notes.insert({ id, text: 'x'.repeat(1000) })).length }),
    thin: command({ run: (db) => IDS.filter((id) => id % 20 !== 0).map((id) => db.notes.delete({ id })).length }),
  },
  queries: { count: query({ run: (db) => db.notes.range().toArray().length }) },
});

test('shrinks the file after a mass deletion, and loses nothing if it is refused or interrupted', async (t) => {
  const [directory, copy] = [temporaryDirectory(), temporaryDirectory()];
  const state = join(directory, 'state');
  const [address = ''] = await freeAddresses(1);
  const start = () => startNode({ id: 1, address, peers: [address], directory, app, logger: SILENT });
  for (const name of ['fill', 'thin'] as const) {
    await using node = await start();
    await node.commands[name]();
    assert.match((await runCommand(['compact', directory])).errors, /in use/);
  }
  const rows = async () => (await runCommand(['inspect', '--state', directory])).output;
  const [before, owner] = [await rows(), readFileSync(join(state, 'state-1', 'log'))];
  cpSync(state, copy, { recursive: true });

  await assert.rejects(compactState({ directory: state, signal: AbortSignal.abort() }), { name: 'AbortError' });
  const promises = process.getBuiltinModule('node:fs/promises');
  const { syncBuiltinESMExports } = process.getBuiltinModule('node:module');
  const { statfs } = promises;
  const { mock } = t.mock.method(promises, 'statfs', async (path: string) => ({
    ...(await statfs(path)),
    bsize: 1,
    frsize: 1,
    bavail: path === state ? 100_000 : 1e9,
  }));
  syncBuiltinESMExports();
  const refused = await runCommand(['compact', directory]);
  mock.restore();
  syncBuiltinESMExports();
  assert.match(refused.errors, /the copy needs \d+ free bytes, but 100000 are free/);
  assert.deepEqual(readdirSync(state), ['state-1']);

  // What a crash during the copy leaves.
  cpSync(join(copy, 'state-1'), join(state, 'building-2'), { recursive: true });
  const { bytesBefore, bytesAfter } = JSON.parse((await runCommand(['compact', directory, '--json'])).output);
  assert.ok(bytesBefore > 4e6 && bytesAfter < 4e5, `${bytesBefore} to ${bytesAfter}`);
  assert.deepEqual(readdirSync(state), ['state-2']);
  assert.deepEqual([await rows(), readFileSync(join(state, 'state-2', 'log'))], [before, owner]);
  assert.equal((await runCommand(['verify', directory])).code, 0);

  // What a crash after the replacement leaves.
  cpSync(copy, state, { recursive: true });
  await using node = await start();
  assert.equal(await node.queries.count(), 200);
  assert.equal(existsSync(join(state, 'state-1')), false);
});

test('refuses a directory without a state, and creates nothing', async () => {
  const directory = temporaryDirectory();
  assert.equal((await runCommand(['compact', directory])).code, 1);
  await assert.rejects(compactState({ directory: join(directory, 'state') }), /has no state in LMDB/);
  await assert.rejects(compactState({ directory }), /has no state in LMDB/);
  assert.deepEqual(readdirSync(directory), []);
});
