import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PROTOCOL_MAX } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { watchVersions } from '../../../consensus/test/support/cluster-versions.ts';
import { startTestCluster } from '../../src/index.ts';

test('a test cluster applies its first request at the newest cluster version, as a new real cluster does', async (t) => {
  const versions = new Set<number>();
  const { apply } = MemStateMachine.prototype;
  t.mock.method(MemStateMachine.prototype, 'apply', function (this: unknown, commands: Parameters<typeof apply>[0]) {
    const watched = watchVersions(commands, (_request, version) => void versions.add(version));
    return apply.call(this, watched);
  });
  const cluster = await startTestCluster({ initialState: () => ({}), apply: (_state, request: string) => request });
  await cluster.run(cluster.node(2).propose('first'));
  await cluster.agreedState();
  assert.deepEqual([...versions], [PROTOCOL_MAX]);
});
