import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startCluster } from '../support/cluster.ts';

test('ZLAYER_TRACE shows the way of the same write on leader and follower', async (t) => {
  const tables: string[] = [];
  t.mock.method(process.stderr, 'write', (table: string) => tables.push(table.replace(/ *\d+\.\d{3} */g, '')));
  process.env['ZLAYER_TRACE'] = '20';
  const cluster = await startCluster(t, { ids: [1, 2] });
  for (let value = 0; value < 25; value += 1) {
    await cluster.node(2).propose({ key: 'a', value });
  }
  const onLeader = [
    'proposed',
    'handed to the log, one of 1',
    'handed to the line to node 2',
    'durable',
    'acknowledged by node 2',
  ];
  const onFollower = ['received from node 1', 'handed to the log, one of 1', 'durable, and acknowledged'];
  assert.deepEqual(
    tables.map((table) => table.trim().split('\n')),
    [onLeader, onFollower].map((steps, at) => [
      `entry 20 on node ${at + 1}, ms after`,
      ...steps,
      'committed',
      'applied',
    ]),
  );
});
