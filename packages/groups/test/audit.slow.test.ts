/** The audit events of a real host, and what the role `monitor` sees of them. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ConsensusClient } from 'zlayer-consensus/client';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { PART_BYTES } from '../src/backup/protocol.ts';
import { OPERATIONS } from '../src/host/operations.ts';
import { GroupClient, startHost } from '../src/index.ts';
import { list } from './support/kinds.ts';

const tokenOf = (name: string): string => `the-secret-token-of-${name}`;
const KEY = 'acme'.padEnd(256, '.');

async function start(t: TestContext) {
  const [address = ''] = await freeAddresses(1);
  const lines: string[] = [];
  const log = (fields: object, line: string): void => void ('identity' in fields && lines.push(line));
  const host = await startHost({
    ...{ id: 1, address, peers: [address], directory: temporaryDirectory(), kinds: { list } },
    authToken: tokenOf('nodes'),
    credentials: { alice: { role: 'admin', token: tokenOf('alice') }, bob: { role: 'monitor', token: tokenOf('bob') } },
    logger: { debug: log, info: log, warn: log, error: log },
  });
  const options = { endpoints: [address], authToken: tokenOf('alice'), timeoutMs: 60_000 };
  const [client, raw] = [new GroupClient<{ list: typeof list }>(options), new ConsensusClient(options)];
  t.after(() => Promise.all([client.close(), raw.close()]).then(() => host.shutdown()));
  const request = (name: string, path: string, init: RequestInit = {}): Promise<Response> =>
    fetch(`http://${address}/raft/${path}`, { ...init, headers: { authorization: `Bearer ${tokenOf(name)}` } });
  /** Resolves with the first update of the dashboard, which includes the history. */
  const monitor = async (): Promise<string> => {
    let text = '';
    for await (const chunk of (await request('bob', 'watch')).body ?? []) {
      text += Buffer.from(chunk);
      if (text.includes('\n')) {
        break;
      }
    }
    return text;
  };
  const requested = () => lines.flatMap((line) => /^alice at 127.0.0.1 requested (\S+)/.exec(line)?.[1] ?? []);
  return { client, raw, lines, request, monitor, requested };
}

test('logs a transfer once, and a deletion, with the caller and the key but no contents', async (t) => {
  const { client, lines, request, monitor, requested } = await start(t);
  const directory = join(temporaryDirectory(), 'backup');
  await client.group('list', KEY).propose('private'.padEnd(2 * PART_BYTES));
  await client.backup({ directory });
  await client.restore({ directory, kind: 'list', key: KEY, replace: true });
  await client.delete('list', KEY);
  const restore = ['begin-restore', 'write-restore', 'finish-restore'];
  assert.deepEqual(requested(), ['read-names', 'read-snapshot', ...restore, 'delete']);
  assert.match(`${lines.at(-1)}`, /^delete .*"key":"acme\.{252}".*"force":false.* by alice .* ended with OK$/);
  assert.doesNotMatch(lines.join(), /private|bytes/);

  const body = JSON.stringify({ group: { kind: 'list', key: KEY } });
  await request('alice', 'actions/listDeadLetters', { method: 'POST', body });
  assert.equal(requested().at(-1), 'listDeadLetters');
  const visible = await monitor();
  assert.match(visible, /alice at 127.0.0.1 requested read-names/);
  assert.doesNotMatch(visible, /acme/);
});

test('logs every administrative operation except polls, whatever its arguments are', async (t) => {
  const { raw, lines, requested } = await start(t);
  const unaudited = ['create', 'locate', 'list', 'status', 'drain-progress', 'list-upgrades', 'check-copy'];
  const audited = Object.keys(OPERATIONS).filter((operation) => !unaudited.includes(operation));
  for (const operation of Object.keys(OPERATIONS)) {
    await Promise.allSettled([raw.call({ operation, kind: 'list', key: 'a', after: 0, id: 1n, from: { private: 1 } })]);
  }
  assert.deepEqual(requested(), audited);
  assert.equal(lines.length, 2 * audited.length);
  assert.doesNotMatch(lines.join(), /private/);
});

test('the calls of a backup of 10,000 groups leave the history as it was', async (t) => {
  const { client, raw, monitor, requested } = await start(t);
  await client.undrain(1);
  // The groups need not exist: a call that fails is audited like any other.
  const read = { operation: 'read-snapshot', kind: 'list', snapshotId: null, offset: 0, host: null };
  for (let page = 0; page < 100; page += 1) {
    await Promise.allSettled(Array.from({ length: 100 }, (_, at) => raw.call({ ...read, key: `${page}.${at}` })));
  }
  assert.equal(requested().length, 1 + 10_000);
  const visible = await monitor();
  assert.match(visible, /requested drain/);
  assert.doesNotMatch(visible, /read-snapshot/);
});
