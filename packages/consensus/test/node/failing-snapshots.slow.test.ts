import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemHub } from '../../src/adapters/network/memory/index.ts';
import { MemLogStore, MemSnapshotStore, MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { ConsensusNodeBuilder, type NodeEvent } from '../../src/index.ts';
import { virtualPorts } from '../support/fake-ports.ts';

/** Proposes requests until the event is emitted. */
async function proposeUntil(
  propose: () => Promise<unknown>,
  events: AsyncIterable<NodeEvent>,
  type: NodeEvent['type'],
): Promise<NodeEvent | undefined> {
  let found: NodeEvent | undefined;
  const watching = (async () => {
    for await (const event of events) {
      if (event.type !== type) {
        continue;
      }
      found = event;
      return;
    }
  })();
  while (found === undefined) {
    await propose();
  }
  await watching;
  return found;
}

test('reports a health warning and keeps running when the state cannot be snapshotted', async (t) => {
  const ports = virtualPorts(t);
  const state = new MemStateMachine<Map<string, unknown>, string, number>({
    clock: ports.clock,
    timers: ports.timers,
    initialState: () => new Map(),
    apply: (values, key) => values.set(key, key === 'bad' ? () => 1 : values.delete('bad')).size,
  });
  const node = await new ConsensusNodeBuilder<string, number>(1, 'node-1')
    .withConfig({
      snapshotLogsSinceLast: 5,
      heartbeatIntervalMs: 20,
      electionTimeoutMinMs: 100,
      electionTimeoutMaxMs: 200,
    })
    .withPorts(ports)
    .buildWith(
      { logStore: new MemLogStore(), snapshotStore: new MemSnapshotStore() },
      state,
      new MemHub().network('node-1'),
    );
  t.after(() => node.shutdown());
  await node.bootstrap();
  const stated = await proposeUntil(() => node.propose('bad'), node.events(), 'reason-stated');
  assert.ok(stated?.type === 'reason-stated');
  assert.match(stated.reason.message, /state\.values\(\)\[0\]': a function.*disk is full/);
  const { ready, reasons } = node.health();
  assert.deepEqual([ready, reasons.map(({ code }) => code)], [true, ['SNAPSHOTS_FAIL']]);
  await proposeUntil(() => node.propose('good'), node.events(), 'reason-withdrawn');
  assert.deepEqual(node.health(), { ready: true, reasons: [] });
});
