/** `zlayer-sqlite backup`, against real nodes. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { closeServer, listen } from '../../consensus/test/adapters/network/http/http-fixture.ts';
import { runCli } from '../src/cli/run-cli.ts';
import type { Database } from '../src/database/database.ts';
import { COPY_FORMAT } from '../src/file/copy-format.ts';
import { sql } from '../src/sql/sql.ts';
import { CONFIG, IN_THIS_THREAD, newCluster, openAlone, SILENT } from './support/databases.ts';

const PROGRAM = new URL('../src/cli/main.ts', import.meta.url);
const TOKEN = 'the-token-of-the-nodes';
const MONITOR_TOKEN = 'the-token-of-a-monitor';
const WITH_WORKER = { authToken: TOKEN, migrations: { '001': 'CREATE TABLE sale (item)' } };
const OPTIONS = { ...WITH_WORKER, ...IN_THIS_THREAD };
const IMPATIENT = { ...CONFIG, proposeTimeoutMs: 500, handoverTimeoutMs: 200 };
const SELL = sql`INSERT INTO sale VALUES ('pen')`;

/** An empty folder for the backup `file`, and the command that writes it. */
class Target {
  readonly folder = temporaryDirectory();
  readonly file = join(this.folder, 'copy.db');

  flagsFor(address: string, token: string = TOKEN): string[] {
    const tokenFile = join(temporaryDirectory(), 'token');
    writeFileSync(tokenFile, token);
    return ['--url', address, '--token-file', tokenFile];
  }

  /** Resolves with the exit code, the names in the folder, and the output. */
  async backUp(...args: readonly string[]): Promise<string> {
    const lines: string[] = [];
    const code = await runCli(['backup', '--to', this.file, ...args], (line) => lines.push(line));
    return `${code} [${readdirSync(this.folder)}] ${lines.join('\n')}`;
  }

  from({ node }: Database, ...more: readonly string[]): Promise<string> {
    return this.backUp(...this.flagsFor(node.address), ...more);
  }

  countSales(): unknown {
    using copy = new DatabaseSync(this.file);
    return copy.prepare('SELECT count(*) AS count FROM sale').get()?.['count'];
  }
}

/** Starts a server that has a status like a node, and returns the flags that reach it. */
async function mockNode(t: TestContext, onBackup: (response: ServerResponse) => void): Promise<string[]> {
  const server = createServer(({ url }, response) =>
    url === '/raft/status' ? response.end('{}') : onBackup(response),
  );
  t.after(() => closeServer(server));
  return ['--url', await listen(server)];
}

/** Returns the response of a node to the command. */
async function readCopy(t: TestContext): Promise<Uint8Array> {
  const { node } = await openAlone(t, OPTIONS);
  const response = await fetch(`http://${node.address}/raft/actions/backup`, {
    method: 'POST',
    headers: { authorization: `Bearer ${TOKEN}` },
    body: JSON.stringify({ format: COPY_FORMAT }),
  });
  return await response.bytes();
}

test('has every acknowledged write on any node, while writes continue, and can be restored', async (t) => {
  const open = await newCluster(t, 2, WITH_WORKER);
  const [first, second] = await Promise.all([open(1), open(2)]);
  await first.run(sql`INSERT INTO sale VALUES (randomblob(1200000))`);
  const targets = [new Target(), new Target()] as const;
  await first.run(SELL);
  assert.match(await targets[0].from(second), /^0 \[copy.db\] backed up 127.0.0.1:\d+ to /);
  await second.run(SELL);
  await Promise.all([targets[1].from(first), second.run(sql`UPDATE sale SET item = randomblob(1000)`)]);
  assert.deepEqual([targets[0].countSales(), targets[1].countSales()], [2, 3]);
  assert.match(await targets[0].from(first), /^1 \[copy.db\] .*already exists/);
  const restored = await openAlone(t, { ...OPTIONS, from: targets[1].file });
  assert.equal(restored.all(sql`SELECT 1 FROM sale`).length, 3);
});

test('saves no old rows of a node without a quorum, unless it is forced', async (t) => {
  const open = await newCluster(t, 3, OPTIONS);
  const [first, second, third] = await Promise.all([open(1), open(2), open(3)]);
  await third.run(SELL);
  await third.close();
  await first.run(SELL);
  await Promise.all([first.close(), second.close()]);
  const alone = await open(3, { migrations: undefined, config: IMPATIENT });
  const [target, directory, link] = [new Target(), open.directoryOf(3), join(temporaryDirectory(), 'link')];
  symlinkSync(join(directory, 'db'), link);
  for (const path of [directory, join(directory, 'db'), link]) {
    assert.match(await target.backUp(path), /^1 \[\] .* is in use, .* --url .*--force/);
  }
  assert.match(await target.from(alone), /^1 \[\] .*node 3 is not ready: .*--force/);
  assert.match(await target.from(alone, '--force'), /^0 /);
  assert.equal(target.countSales(), 1);

  const ofStopped = new Target();
  assert.match(await ofStopped.backUp(open.directoryOf(1)), /^0 /);
  assert.equal(ofStopped.countSales(), 2);
});

test('fails on a node that has just lost its quorum', async (t) => {
  const open = await newCluster(t, 2, OPTIONS);
  const [first, second] = await Promise.all([open(1), open(2, { config: { ...IMPATIENT, proposeTimeoutMs: 2000 } })]);
  await first.close();
  assert.match(await new Target().from(second), /^1 \[\] /);
});

test("copies a backup that is kept in a running node's directory", async (t) => {
  const open = await newCluster(t, 1, OPTIONS);
  const path = join(open.directoryOf(1), 'kept.db');
  await (await open(1)).backup(path);
  assert.match(await new Target().backUp(path), /^0 \[copy.db\]/);
});

test('refuses a removed node', async (t) => {
  const open = await newCluster(t, 3, OPTIONS);
  const [first, , third] = await Promise.all([open(1), open(2), open(3)]);
  await first.node.removeMember(3);
  await until(() => !third.node.health().ready);
  assert.match(await new Target().from(third), /^1 \[\] .*node 3 is not ready/);
});

test('needs the role admin', async (t) => {
  const credentials = { prometheus: { role: 'monitor', token: MONITOR_TOKEN } } as const;
  const { node } = await openAlone(t, { ...OPTIONS, credentials });
  const target = new Target();
  assert.match(await target.backUp(...target.flagsFor(node.address, MONITOR_TOKEN)), /^1 \[\] .*needs admin/);
  assert.match(await target.backUp('--url', node.address), /^1 \[\] .*pass --token-file/);
});

test('names the command for another kind of node, and the remedy for a node of 0.11.0', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const place = { id: 1, address, peers: [address], directory: null, authToken: TOKEN, logger: SILENT };
  const node = await startNode({ ...place, initialState: () => ({}), apply: () => null });
  t.after(() => node.shutdown());
  const target = new Target();
  assert.match(await target.backUp(...target.flagsFor(address)), /^1 \[\] .*use `zlayer-consensus backup`/);
  const refusal = JSON.stringify({ error: { code: 'PROTOCOL', message: 'body has the unknown field "format"' } });
  const old = await mockNode(t, (response) => response.writeHead(400).end(refusal));
  assert.match(await target.backUp(...old), /^1 \[\] .*cannot send its database: upgrade it/);
});

test('leaves no file if a page of the node is damaged', async (t) => {
  const open = await newCluster(t, 1, OPTIONS);
  const before = await open(1);
  await before.run(sql`INSERT INTO sale VALUES ('a pencil')`);
  await before.close();
  const database = await open(1);
  await database.read(() => null);
  const path = join(open.directoryOf(1), 'db');
  writeFileSync(path, readFileSync(path, 'latin1').replace('a pencil', 'a pancil'), { encoding: 'latin1', flag: 'r+' });
  assert.match(await new Target().from(database), /^1 \[\] .*damaged/);
  // The only member has no other copy, and stops.
  await until(() => process.exitCode === 1);
  process.exitCode = undefined;
});

test('leaves no file after a broken connection, damage on the way or a full disk, and replaces none', async (t) => {
  const bytes = await readCopy(t);
  const target = new Target();
  const run = async (send: (response: ServerResponse) => void) => target.backUp(...(await mockNode(t, send)));
  const start = bytes.subarray(0, 4096);
  assert.match(await run((response) => response.write(start, () => response.destroy())), /^1 \[\] .*broke off/);
  assert.match(await run((response) => response.end(start)), /^1 \[\] .*incomplete/);
  const damaged = bytes.map((byte, at) => (at === bytes.byteLength - 30 ? ~byte : byte));
  assert.match(await run((response) => response.end(damaged)), /^1 \[\] .*damaged/);
  const ofHugeDatabase = Buffer.from(start);
  ofHugeDatabase.writeUInt32BE(2 ** 32 - 2, 28);
  assert.match(await run((response) => response.write(ofHugeDatabase)), /^1 \[\] .*free up disk space/);
  const createMeanwhile = (response: ServerResponse): void => {
    writeFileSync(target.file, 'precious');
    response.end(bytes);
  };
  assert.match(await run(createMeanwhile), /^1 \[copy.db\] .*already exists/);
  assert.equal(readFileSync(target.file, 'utf8'), 'precious');
});

test('leaves no file after a signal', async (t) => {
  const start = (await readCopy(t)).subarray(0, 4096);
  const { folder, file } = new Target();
  const flags = await mockNode(t, (response) => response.write(start));
  const child = new NodeProcess(t, [PROGRAM, 'backup', '--to', file, ...flags]);
  await until(() => readdirSync(folder).length > 0);
  await child.kill('SIGTERM');
  assert.deepEqual([await child.exit, readdirSync(folder)], [[null, 'SIGTERM'], []]);
});
