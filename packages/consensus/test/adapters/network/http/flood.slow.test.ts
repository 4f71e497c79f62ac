import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { firstStart } from '../../../../../../test/support/first-start.ts';
import { freeAddresses } from '../../../../../../test/support/free-addresses.ts';
import { UNAUTHENTICATED_CONNECTIONS_MAX } from '../../../../src/adapters/network/http/connection-limits.ts';
import { ConsensusClient } from '../../../../src/client/index.ts';
import { startNode } from '../../../../src/index.ts';
import { SILENT } from '../../../support/cluster.ts';

const authToken = 'the-cluster-secret';
const LIMIT = { timeoutMs: 60_000 };

/** No election begins during the test, however slow the machine is. */
const CONFIG = { electionTimeoutMinMs: 300_000, electionTimeoutMaxMs: 600_000, heartbeatIntervalMs: 100 };

/** Opens more idle connections than a listener keeps, and resolves once the listener has closed one. */
async function flood(t: TestContext, address: string): Promise<readonly Socket[]> {
  const sockets: Socket[] = [];
  const { promise: isOneClosed, resolve } = Promise.withResolvers<unknown>();
  while (sockets.length <= UNAUTHENTICATED_CONNECTIONS_MAX) {
    const socket = connect({ port: Number(address.split(':')[1]), host: '127.0.0.1' }).on('error', () => undefined);
    t.after(() => socket.destroy());
    sockets.push(socket.resume().once('close', resolve));
    await once(socket, 'connect');
  }
  await isOneClosed;
  return sockets;
}

test('a cluster keeps its leader and serves new clients while idle connections exceed the limits', async (t) => {
  const [first = '', second = '', third = '', clientAddress = '', operationsAddress = ''] = await freeAddresses(5);
  const start = async (id: number, address: string, options: object) => {
    const state = { initialState: (): string[] => [], apply: (lines: string[], line: string) => lines.push(line) };
    const common = { peers: [first], authToken, config: CONFIG, logger: SILENT };
    const node = await startNode({ directory: null, id, address, ...common, ...state, ...options });
    // A graceful shutdown could wait an election timeout for a successor that has just stopped.
    t.after(() => node.raft.shutdown());
    return node;
  };
  // Node 1 starts alone, so it leads without waiting for an election timeout.
  const leader = await firstStart((options) => start(1, first, { ...options, clientAddress, operationsAddress }));
  const nodes = [leader, await start(2, second, { join: true }), await start(3, third, { join: true })];
  await leader.changeMembership([1, 2, 3], LIMIT);
  const { currentTerm } = leader.metrics();
  for (const [index, target] of [first, second, third, clientAddress, operationsAddress].entries()) {
    const sockets = await flood(t, target);
    const endpoints = [target === operationsAddress ? first : target];
    const client = new ConsensusClient({ endpoints, authToken, ...LIMIT });
    await client.propose(target).finally(() => client.close());
    for (const node of nodes) {
      assert.equal(await node.read((lines) => lines.length, LIMIT), index + 1);
      assert.deepEqual([node.metrics().currentLeader, node.metrics().currentTerm], [1, currentTerm]);
    }
    assert.equal((await fetch(`http://${target}/livez`)).status, 200);
    for (const socket of sockets) {
      socket.destroy();
    }
  }
});
