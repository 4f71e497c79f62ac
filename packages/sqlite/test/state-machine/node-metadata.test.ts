import assert from 'node:assert/strict';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import type { Entry, StoreIdentity } from 'zlayer-consensus/ports';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { newPath } from '../support/replica.ts';
import { applyEntries } from '../support/steps.ts';

const IDENTITY: StoreIdentity = { nodeId: 1, clusterName: 'shop', instanceId: 'a', clusterId: 'b' };
const BLANK: Entry = {
  logId: { term: 1, index: 7 },
  count: 1,
  kind: 'blank',
  timeMs: 5,
  payload: new Uint8Array(0),
  membership: null,
};

async function open(path: string, identity: StoreIdentity = IDENTITY): Promise<SqliteStateMachine> {
  const machine = new SqliteStateMachine(path);
  await machine.open(identity);
  return machine;
}

describe('the node metadata', () => {
  test('restores the applied state after a clean shutdown', async (t) => {
    const path = newPath(t);
    const machine = await open(path);
    applyEntries(machine, [BLANK]);
    await machine.close();
    const restarted = await open(path);
    assert.deepEqual(restarted.applied().lastApplied, BLANK.logId);
    await restarted.close();
  });

  test('rejects a database that belongs to another log', async (t) => {
    const path = newPath(t);
    await (await open(path)).close();
    const other = { ...IDENTITY, instanceId: 'restored' };
    await assert.rejects(open(path, other), { code: 'IDENTITY' });
    await (await open(path)).close();
    // Follow the advice in the error message: without the file, a new database is created.
    rmSync(path);
    await (await open(path, other)).close();
    rmSync(`${path}-node`);
    await assert.rejects(open(path, other), { code: 'IDENTITY', message: /belongs to no node/ });
  });

  test('rejects a database that a newer version wrote', async (t) => {
    const path = newPath(t);
    await (await open(path)).close();
    const metadata = JSON.parse(readFileSync(`${path}-node`, 'utf8'));
    writeFileSync(`${path}-node`, JSON.stringify({ ...metadata, format: 2 }));
    await assert.rejects(open(path), { code: 'STORAGE', message: /use the release that wrote it/ });
  });
});
