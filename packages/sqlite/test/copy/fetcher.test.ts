import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { DEFAULT_CONFIG } from 'zlayer-consensus';
import { PageReader } from '../../src/file/page-reader.ts';
import { type ChangedPages, Donor } from '../../src/node/copy/donor.ts';
import { type DonorConnection, Fetcher } from '../../src/node/copy/fetcher.ts';
import { localFile, type RemoteFile } from '../../src/node/thread/remote-file.ts';
import { NOTHING_APPLIED } from '../../src/replica/state-machine/entries.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../../src/sql/sql.ts';
import { flipBit } from '../support/damage.ts';
import { SILENT } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';

const IDENTITY = { nodeId: 9, clusterName: 'test', clusterId: null, instanceId: 'store' };
const MEMBERSHIP = {
  ...NOTHING_APPLIED.membership.membership,
  nodes: new Map([[9, { addr: '', metadata: null, instanceId: 'store' }]]),
};
const APPLIED = { ...NOTHING_APPLIED, membership: { ...NOTHING_APPLIED.membership, membership: MEMBERSHIP } };

async function open(path: string): Promise<{ readonly state: SqliteStateMachine; readonly file: RemoteFile }> {
  const state = new SqliteStateMachine(path);
  const file = localFile(state);
  await file.open(IDENTITY);
  state.connect({ propose: async (entry) => (await file.apply([{ entry, applied: APPLIED }]))[0] ?? 'rejected' });
  return { state, file };
}

async function newDonor(t: TestContext, name: string, isDamaged = false): Promise<DonorConnection> {
  const path = newPath(t);
  const first = await open(path);
  await first.state.transaction((writer) => writer.exec("CREATE TABLE account AS SELECT 'balance=' || 1000 AS text"));
  await first.file.close();
  if (isDamaged) {
    flipBit(path, (bytes) => bytes.indexOf('1000', 4096));
  }
  const { state, file } = await open(path);
  // The repair is not part of this test.
  state.connect({ propose: () => new Promise(() => undefined) });
  const donor = new Donor(file, { nodeId: 1, idleMs: 60_000 });
  const close = async (): Promise<void> => {
    donor.close();
    await file.close();
  };
  return { name, call: (request) => donor.handle(request), close };
}

test('rejects the copy of a damaged donor, and one that is damaged on its way, and uses the next donor', async (t) => {
  const sender = await newDonor(t, 'faulty sender');
  const call: DonorConnection['call'] = async (request, limit) => {
    const response = await sender.call(request, limit);
    // Safe: this is the response to a chunk.
    (request.type === 'chunk/1' ? (response as ChangedPages) : []).at(2)?.fill(0x31, -2);
    return response;
  };
  const last = await newDonor(t, 'intact');
  const { promise: haveFailed, resolve } = Promise.withResolvers<void>();
  const waiting: DonorConnection = { ...last, call: (...args) => haveFailed.then(() => last.call(...args)) };
  const donors = [await newDonor(t, 'damaged', true), { ...sender, call }, waiting];
  const warnings: string[] = [];
  const logger = { ...SILENT, warn: (_: object, message: string) => warnings.push(message) === 2 && resolve() };
  const { state, file } = await open(newPath(t));
  const deps = { config: DEFAULT_CONFIG, requester: IDENTITY, onBegin: () => undefined, signal: t.signal };
  await new Fetcher({ ...deps, donors, file, logger }).fetch({ atLeast: 0, membership: MEMBERSHIP });
  assert.equal(state.view.get(sql`SELECT text FROM account`)?.['text'], 'balance=1000');
  assert.match(
    warnings.sort().join('\n'),
    /from damaged: .* page \d+ .* is damaged.*\n.*faulty sender: .*copy is damaged/,
  );
  await file.close();
});

test('replaces a file with a page that the disk cannot read', async (t) => {
  const donors = [await newDonor(t, 'intact')];
  const { state, file } = await open(newPath(t));
  await state.transaction((writer) => writer.exec('CREATE TABLE old (text)'));
  const spy = t.mock.method(PageReader.prototype, 'readPage');
  state.readPages(1, 1);
  const ownPages = spy.mock.calls.at(-1)?.this;
  spy.mock.restore();
  assert.ok(ownPages instanceof PageReader);
  const readPage = ownPages.readPage.bind(ownPages);
  ownPages.readPage = (number, into) => {
    if (number === 2) {
      throw Object.assign(new Error('i/o error'), { code: 'EIO' });
    }
    return readPage(number, into);
  };
  const deps = { config: DEFAULT_CONFIG, requester: IDENTITY, onBegin: () => undefined, signal: t.signal };
  await new Fetcher({ ...deps, donors, file, logger: SILENT }).fetch({ atLeast: 0, membership: MEMBERSHIP });
  assert.equal(state.view.get(sql`SELECT text FROM account`)?.['text'], 'balance=1000');
  await file.close();
});
