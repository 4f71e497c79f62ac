import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { describe, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { ConsensusClient } from 'zlayer-consensus/client';
import type { Authorize } from 'zlayer-consensus/ports';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { Donor } from '../../src/node/copy/donor.ts';
import { InPlaceState } from '../../src/node/copy/in-place-state.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../../src/sql/sql.ts';
import { CONFIG, IN_THIS_THREAD, newCluster, openAlone, SILENT } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';

const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;

describe('the node of a database', () => {
  test('rejects sessions, whose duplicates the continuous backup would read from the log', async (t) => {
    const peers = await freeAddresses(1);
    const open = await newCluster(t, 1);
    await open(1, { address: peers[0] ?? '', peers });
    const client = new ConsensusClient({ endpoints: peers, timeoutMs: 60_000 });
    t.after(() => client.close());
    await assert.rejects(client.propose(new Uint8Array(1)), { code: 'PERMISSION_DENIED' });
  });

  test('keeps leading while its application blocks, and lets other nodes write meanwhile', async (t) => {
    const peers = await freeAddresses(3);
    const open = await newCluster(t, 3);
    const directory = dirname(newPath(t));
    const own = JSON.stringify({ id: 1, address: peers[0], peers, directory, config: CONFIG });
    const leader = new NodeProcess(t, [new URL('blocking-process.ts', import.meta.url), own]);
    const blockFor = async (milliseconds: number): Promise<unknown> => {
      leader.send(milliseconds);
      return await leader.nextMessage();
    };
    const others = await Promise.all([2, 3].map((id) => open(id, { address: peers[id - 1] ?? '', peers })));
    await leader.nextMessage();
    for (const { node } of others) {
      if (node.metrics().state === 'leader') {
        await node.transferLeadership(1);
      }
    }
    const before = await blockFor(0);
    assert.equal(Object(before).state, 'leader');
    assert.deepEqual(await blockFor(2 * CONFIG.electionTimeoutMaxMs), before);
    // With writes, the blocked node falls behind, and may transfer leadership to a node that is up to date.
    writeFileSync(`${directory}/stay-blocked`, '');
    const after = blockFor(CONFIG.electionTimeoutMaxMs);
    for (const [index, other] of others.entries()) {
      await other.run(sql`CREATE TABLE IF NOT EXISTS item (text)`);
      await other.run(INSERT);
      assert.equal(await other.read((view) => view.all(sql`SELECT * FROM item`).length), index + 1);
    }
    rmSync(`${directory}/stay-blocked`);
    await after;
  });

  test('renews the write lease while its application blocks, and loses it when the process dies', async (t) => {
    const peers = await freeAddresses(3);
    const open = await newCluster(t, 3, IN_THIS_THREAD);
    const migrations = { '001': 'CREATE TABLE item (text)' };
    const own = { id: 1, address: peers[0], peers, directory: dirname(newPath(t)), config: CONFIG, migrations };
    const holder = new NodeProcess(t, [new URL('holding-process.ts', import.meta.url), JSON.stringify(own)]);
    const [other] = await Promise.all([2, 3].map((id) => open(id, { address: peers[id - 1] ?? '', peers })));
    assert.ok(other !== undefined);
    await holder.nextMessage();
    holder.send('begin');
    await holder.nextMessage();
    const options = { timeoutMs: 120_000 };
    // Nothing else writes, so these entries are renewals.
    const atLeast = (await other.read(() => other.position, options)) + 4;
    await other.read(() => null, { ...options, consistency: { atLeast } });
    await holder.kill();
    await other.run(INSERT, options);
    assert.deepEqual(other.execute(sql`SELECT text FROM item`).rows, [['a']]);
  });

  test("reports health, and rejects membership changes with the library's errors", async (t) => {
    const open = await newCluster(t, 1);
    await (await open(1)).close();
    // A node that may create a cluster of itself alone would add no member.
    const { node } = await open(1, { clusterState: 'existing' });
    assert.deepEqual(node.health(), { ready: true, reasons: [] });
    await assert.rejects(node.removeMember(1), { code: 'MEMBERSHIP' });
    await assert.rejects(node.addVoter(2, '127.0.0.1:1', { timeoutMs: 100 }), { name: 'UnreachableError' });
    const controller = new AbortController();
    const aborted = node.addLearner(2, '127.0.0.1:1', { signal: controller.signal });
    controller.abort(new Error('enough'));
    await assert.rejects(aborted, { message: 'enough' });
  });

  test('is ready at once when it has opened, although it reported its health during a long migration', async (t) => {
    const numbers = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000000)';
    const migrations = { '001': `CREATE TABLE total AS ${numbers} SELECT sum(i) FROM n` };
    const { node } = await (await newCluster(t, 1))(1, { migrations });
    assert.equal(node.health().ready, true);
  });

  test('passes acceptLogLoss and acceptClockJump to the node', async (t) => {
    const { node } = await (await newCluster(t, 1))(1);
    await assert.rejects(node.acceptLogLoss(), { code: 'PROTOCOL', message: /entries/ });
    await assert.rejects(node.acceptClockJump({ timeoutMs: 5000 }), { code: 'PROTOCOL', message: /jump/ });
  });

  test('frees the copies of a large batch immediately, and syncs the WAL in the background', async (t) => {
    const database = await openAlone(t, IN_THIS_THREAD);
    const apply = t.mock.method(SqliteStateMachine.prototype, 'applyInTurns');
    const validate = t.mock.method(InPlaceState.prototype, 'validate');
    const syncInBackground = t.mock.method(ReplicaFile.prototype, 'syncInBackground');
    await database.run(sql`INSERT INTO item (text) VALUES (hex(randomblob(1000000)))`);
    assert.deepEqual(database.get(sql`SELECT length(text) AS size FROM item`)?.['size'], 2_000_000);
    const payloads = apply.mock.calls.flatMap((call) =>
      call.arguments[0].flatMap(({ entry }) => (entry === null ? [] : [entry])),
    );
    const checked = validate.mock.calls.map((call) => call.arguments[0]);
    for (const copies of [payloads, checked]) {
      const sizes = copies.map((bytes) => Object(bytes).byteLength);
      assert.ok(sizes.includes(0) && Math.max(...sizes) < 8192, `${sizes}`);
    }
    assert.ok(syncInBackground.mock.callCount() > 0);
  });

  test('runs in a worker although its tokens are functions, and follows their changes', async (t) => {
    const [operationsAddress] = await freeAddresses(1);
    let token: string | null = 'the-first-token-of-this-test';
    const authToken = (): string => token ?? assert.fail('the token file is missing');
    const validate = t.mock.method(InPlaceState.prototype, 'validate');
    const open = await newCluster(t, 1);
    const credentials = { monitor: { role: 'monitor', token: () => 'the-read-token-of-this-test' } } as const;
    const database = await open(1, { authToken, credentials, operationsAddress });
    await database.run(sql`CREATE TABLE item (text)`);
    assert.equal(validate.mock.callCount(), 0);
    const isAccepted = async (given: string): Promise<boolean> => {
      const response = await fetch(`http://${operationsAddress}/raft/metrics`, {
        headers: { authorization: `Bearer ${given}` },
      });
      await response.arrayBuffer();
      return response.ok;
    };
    assert.deepEqual([await isAccepted(token), await isAccepted('the-read-token-of-this-test')], [true, true]);
    token = 'the-second-token-of-this-test';
    while (!(await isAccepted(token))) {
      await setTimeout(50, undefined, { signal: t.signal });
    }
    assert.equal(await isAccepted('the-first-token-of-this-test'), false);
    token = null;
    while (await isAccepted('the-second-token-of-this-test')) {
      await setTimeout(50, undefined, { signal: t.signal });
    }
  });

  test('runs in a worker although it has an authorize hook, and obeys that hook', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const token = 'the-token-of-an-operator';
    const validate = t.mock.method(InPlaceState.prototype, 'validate');
    let decide = (): unknown => true;
    const authorize = t.mock.fn<Authorize>(() => decide() as boolean);
    const open = await newCluster(t, 1);
    const credentials = { operator: { role: 'admin', token } } as const;
    const options = { address, peers: [address], authToken: 'the-token-of-the-nodes', credentials };
    await assert.rejects(open(1, { ...options, authorize: Object(async () => true) }), TypeError);
    await (await open(1, { ...options, authorize })).run(sql`CREATE TABLE item (text)`);
    assert.deepEqual([validate.mock.callCount(), authorize.mock.callCount()], [0, 0]);
    const client = new ConsensusClient({ endpoints: [address], authToken: token, timeoutMs: 60_000 });
    t.after(() => client.close());
    const headers = { authorization: `Bearer ${token}` };
    const outcomes = async (): Promise<unknown[]> => [
      (await fetch(`http://${address}/raft/metrics`, { headers })).status,
      'reasons' in Object(await (await fetch(`http://${address}/readyz`, { headers })).json()),
      (await fetch(`http://${address}/raft/actions/removeMember`, { headers, method: 'POST', body: '{"id":1}' }))
        .status,
      await client.removeMember(1).catch(({ code }) => code),
    ];
    assert.deepEqual(await outcomes(), [200, true, 409, 'MEMBERSHIP']);
    const [identity, call] = authorize.mock.calls.at(-1)?.arguments ?? [];
    assert.deepEqual([identity?.name, call?.method, Object(call?.argument).id], ['operator', 'removeMember', 1]);
    for (decide of [() => false, () => 'yes', () => Promise.resolve(true), () => assert.fail('the hook failed')]) {
      assert.deepEqual(await outcomes(), [403, false, 403, 'PERMISSION_DENIED']);
    }
  });

  test('shows a long hold of the write lease in the HTTP endpoints and the log', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const { promise: isLogged, resolve } = Promise.withResolvers<void>();
    const warn = (fields: object): void => (Object(fields).code === 'LONG_WRITE_LEASE' ? resolve() : undefined);
    const database = await (await newCluster(t, 1))(1, { address, peers: [address], logger: { ...SILENT, warn } });
    const textOf = async (path: string): Promise<string> => await (await fetch(`http://${address}${path}`)).text();
    const heldSeconds = async (): Promise<number> =>
      Number(/^zlayer_consensus_write_lease_held_seconds\S* (.+)$/m.exec(await textOf('/raft/metrics'))?.[1]);
    const transaction = await database.begin({ limitMs: 3_600_000, timeoutMs: 120_000 });
    await isLogged;
    assert.match(await textOf('/readyz'), /LONG_WRITE_LEASE/);
    assert.ok((await heldSeconds()) >= 2);
    await transaction.commit();
    assert.equal(database.node.metrics().writeLeaseHeldMs, 0);
    assert.doesNotMatch(await textOf('/readyz'), /LONG_WRITE_LEASE/);
    assert.equal(await heldSeconds(), 0);
  });

  test('serves copies of its file to peers only', async (t) => {
    const [address = '', clientAddress = ''] = await freeAddresses(2);
    const [authToken, token] = ['the-token-of-the-nodes', 'the-token-of-an-operator'];
    const credentials = { operator: { role: 'admin', token } } as const;
    const handle = t.mock.method(Donor.prototype, 'handle', async () => 'served');
    await openAlone(t, { address, peers: [address], clientAddress, authToken, credentials });
    const begin = (endpoint: string, authToken: string): Promise<unknown> => {
      const client = new ConsensusClient({ endpoints: [endpoint], authToken, timeoutMs: 60_000 });
      return client.call({ type: 'begin/1', atLeast: 0, nodeId: 2, instanceId: 'two' }).finally(() => client.close());
    };
    await assert.rejects(begin(address, token), { code: 'PERMISSION_DENIED' });
    await assert.rejects(begin(clientAddress, authToken), { code: 'PERMISSION_DENIED' });
    assert.equal(handle.mock.callCount(), 0);
    assert.equal(await begin(address, authToken), 'served');
  });

  test('runs on the application thread if asked to', async (t) => {
    const database = await openAlone(t, IN_THIS_THREAD);
    await database.run(INSERT);
    assert.equal(await database.read((view) => view.all(sql`SELECT * FROM item`).length), 1);
    await assert.rejects(database.node.removeMember(1), { code: 'MEMBERSHIP' });
    await database.close();
    await assert.rejects(database.run(INSERT), { code: 'STOPPED' });
  });
});
