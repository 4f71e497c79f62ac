/** `startNode` takes files, paths and variables as people save and type them, or names what is wrong. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { equivalentForms, utf16 } from '../../../test/support/saved-forms.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { MOVED_MEMBERS_FILE, readAddresses, writeAddresses } from '../src/adapters/storage/data-directory.ts';
import { ConsensusClient } from '../src/client/consensus-client.ts';
import { type CommonNodeOptions, type Logger, startNode } from '../src/index.ts';
import { clusterStateOf } from '../src/start/start-permission.ts';
import { SILENT } from './support/cluster.ts';

function warningsInto(lines: string[]): Logger {
  return { ...SILENT, warn: (_fields, line) => void lines.push(line) };
}

async function start(t: TestContext, options: Partial<CommonNodeOptions>) {
  const [address = ''] = await freeAddresses(1);
  const node = await startNode({
    ...{ id: 1, address, peers: [address], directory: null, config: REAL_TIME_CONFIG, logger: SILENT, ...options },
    initialState: () => ({ count: 0 }),
    apply: (state, by: number) => state.count + by,
  });
  t.after(() => node.shutdown());
  return node;
}

test('a node serves while its token files are invalid, and warns of them until they are corrected', async (t) => {
  const [token, directory] = ['a-secret-of-16-characters', temporaryDirectory(t)];
  const [peer, app] = [join(directory, 'peer'), join(directory, 'app')];
  const correct = (): void => {
    writeFileSync(peer, token);
    writeFileSync(app, `app-${token}`);
  };
  correct();
  const credentials = { app: { role: 'write', token: { file: app } } } as const;
  const lines: string[] = [];
  const node = await start(t, { authToken: { file: peer }, credentials, logger: warningsInto(lines) });
  const warning = (): string => node.health().reasons.find(({ code }) => code === 'TOKEN_FILE_INVALID')?.message ?? '';
  writeFileSync(peer, '');
  writeFileSync(app, utf16(`app-${token}`));
  await until(() => warning().includes(`${peer} has no token`) && warning().includes(`${app} is not UTF-8`));
  assert.equal(node.health().ready, true);
  assert.ok(lines.includes(warning()));
  for (const authToken of [token, `app-${token}`]) {
    const client = new ConsensusClient({ endpoints: [node.address], authToken });
    t.after(() => client.close());
    assert.equal(await client.propose(1), 1);
  }
  correct();
  await until(() => warning() === '');
});

test('a directory with stray white space is not created, but is used if it exists', async (t) => {
  const root = temporaryDirectory(t);
  for (const path of ['data\r', 'data /node-1', ' data', '\uFEFFdata']) {
    await assert.rejects(start(t, { directory: join(root, path) }), /begins or ends with white space/);
  }
  assert.deepEqual(readdirSync(root), []);
  mkdirSync(join(root, 'data '));
  await (await start(t, { directory: join(root, 'data /node 1') })).shutdown();
});

test('the error for an address with white space says so', async (t) => {
  await assert.rejects(start(t, { address: '127.0.0.1:9000\r' }), /address.*white space/);
  await assert.rejects(start(t, { peers: [' 127.0.0.1:9000'] }), /peers.*white space/);
  assert.throws(() => new ConsensusClient({ endpoints: [' 127.0.0.1:9000'] }), /endpoints.*without white space/);
});

test('a node reports a misspelled variable', async (t) => {
  const variables = {
    ZLAYER_ACCEPT_REPLAYS: '1',
    ZLAYER_ACCEPT_REPLAY: '',
    ZLAYER_SQLITE_ID: '1',
    ZLAYER_SERVICE_HOST: 'a',
  };
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).map((name) => delete process.env[name]));
  const lines: string[] = [];
  await start(t, { logger: warningsInto(lines) });
  assert.deepEqual(lines.join().match(/ZLAYER_\w+/g), ['ZLAYER_ACCEPT_REPLAYS']);
});

test('the file of the cluster state is read as people save it', (t) => {
  const file = join(temporaryDirectory(t), 'state');
  const state = clusterStateOf({ clusterState: { file }, address: 'a:1', peers: [], directory: null });
  const read = (content: string | Buffer): unknown => {
    writeFileSync(file, content);
    return typeof state === 'function' && state();
  };
  assert.deepEqual(new Set(Object.values(equivalentForms('new\n')).map(read)), new Set(['new']));
  assert.throws(() => read(utf16('new')), /clusterState file .*UTF-16/);
  for (const content of ['', 'NEW']) {
    assert.throws(() => read(content), /must be a file with 'new' or 'existing'/);
  }
});

test('the file of moved members is read as people save it', async (t) => {
  const directory = temporaryDirectory(t);
  const moved = new Map([[2, 'b:1']]);
  await writeAddresses(directory, MOVED_MEMBERS_FILE, moved);
  const file = join(directory, readdirSync(directory).join());
  for (const content of Object.values(equivalentForms('{"2":"b:1"}\n'))) {
    writeFileSync(file, content);
    assert.deepEqual(await readAddresses(directory, MOVED_MEMBERS_FILE), moved);
  }
  writeFileSync(file, utf16('{"2":"b:1"}'));
  await assert.rejects(readAddresses(directory, MOVED_MEMBERS_FILE), /as JSON in UTF-8/);
});
