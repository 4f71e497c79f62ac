import assert from 'node:assert/strict';
import { test } from 'node:test';
import { resolveConfig } from '../../../src/base/config.ts';
import { logId } from '../../../src/core/ids.ts';
import { openUndoPoint } from '../../../src/engine/snapshot/undo-point.ts';

test('a start with maxUndoLogBytes 0 removes the earlier snapshot before it purges, because the disk may be full', async () => {
  const calls: string[] = [];
  const purged = await openUndoPoint(
    {
      config: resolveConfig({ maxUndoLogBytes: 0, maxInSnapshotLogToKeep: 5 }),
      stateMachine: { isDurable: false },
      logStore: { purge: async ({ index }) => void calls.push(`purge to ${index}`) },
      snapshotStore: {
        earlier: () => logId(1, 20),
        async removeEarlier() {
          calls.push('remove');
          return true;
        },
      },
    },
    { purged: logId(1, 20), snapshot: logId(1, 40) },
    async (index) => logId(1, index),
  );
  assert.deepEqual(calls, ['remove', 'purge to 35']);
  assert.deepEqual(purged, logId(1, 35));
});
