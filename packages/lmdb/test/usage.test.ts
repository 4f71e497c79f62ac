import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { clusterStatus } from '../../consensus/src/node/service/cluster-status.ts';
import { startTestCluster } from '../../testing/src/index.ts';
import { lmdbApp, type StateReadTransaction, type StateTransaction } from '../src/index.ts';

test('the status counts the commands and the idempotency keys of an application in LMDB', async (t) => {
  const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const sell = command({ run: (_rows, count: number) => (count > 0 ? count : reject({ code: 'NONE' })) });
  const directory = temporaryDirectory();
  const app = (name: string) => lmdbApp(define({ commands: { sell } }), { directory: join(directory, name) });
  const cluster = await startTestCluster({ app, nodes: 1 });
  t.after(() => cluster.close());
  const { commands, raft } = cluster.node(1);
  for (const count of [1, 1, 2, 0]) {
    await cluster.run(commands.sell(count, { idempotencyKey: String(count) }));
  }
  const { usage } = clusterStatus(raft);
  assert.deepEqual([usage?.commands[0]?.calls, usage?.keyCount], [{ ok: 2, rejected: 1, failed: 0, repeated: 1 }, 3]);
});
