/** Starts nodes on a data directory and on a copy of it, with real sockets and disks. */

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { cp } from 'node:fs/promises';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { HttpNetwork, raftService } from '../../src/adapters/network/http/index.ts';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../src/node/consensus-node-builder.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { listen } from '../adapters/network/http/http-fixture.ts';

type CounterNode = ConsensusNode<'add', number>;

/** Listens on a free port unless `port` is given. `advertised` replaces the node's address. */
async function start(
  t: TestContext,
  id: number,
  directory: string,
  { port = 0, advertised = '' } = {},
): Promise<CounterNode> {
  const storage = await openDurableStorage({ directory });
  const counter = new MemStateMachine<{ count: number }, 'add', number>({
    initialState: () => ({ count: 0 }),
    apply: (state) => {
      state.count += 1;
      return state.count;
    },
  });
  const server = createServer();
  const address = await listen(server, port);
  const node = await new ConsensusNodeBuilder<'add', number>(id, advertised || address).buildWith(
    storage,
    counter,
    new HttpNetwork(),
  );
  const service = raftService(node.raft, { allowUnauthenticatedLoopback: true });
  server.on('request', service);
  service.attach(server);
  node.signal.addEventListener('abort', () => server.close());
  t.after(() => node.raft.shutdown());
  return node;
}

/** Resolves with the node's health message about the other process. */
async function knowsOfCopy(node: CounterNode, expected: string): Promise<string> {
  const events = node.events();
  for (;;) {
    const reason = node.health().reasons.find(({ code }) => code === expected);
    if (reason !== undefined) {
      return reason.message;
    }
    assert.equal((await events.next()).done, false);
  }
}

test('two processes with copies of one store detect each other, and the copy neither leads nor campaigns', async (t) => {
  const place = temporaryDirectory();
  const directory = (name: string): string => join(place, name);
  const first = await start(t, 1, directory('1'));
  const second = await start(t, 2, directory('2'));
  await first.bootstrap();
  await first.addVoter(2, second.address);
  await second.propose('add');
  await second.raft.shutdown();
  await cp(directory('2'), directory('copy'), { recursive: true });

  const original = await start(t, 2, directory('2'), { port: Number(second.address.split(':')[1]) });
  const copy = await start(t, 2, directory('copy'), { advertised: original.address });
  await knowsOfCopy(original, 'COPY_RUNNING');
  assert.ok((await knowsOfCopy(copy, 'COPIED_STORE')).includes(original.address));
  assert.equal(copy.metrics().state, 'follower');
  await first.ensureLinearizable();
  await until(() => original.health().ready);
  assert.equal(copy.health().ready, false);
  // The leader still needs node 2 for its quorum, and does not take the copy for it.
  await original.raft.shutdown();
  await assert.rejects(first.propose('add', { timeoutMs: 500 }));
  assert.equal(await copy.read((state) => Object(state).count, { consistency: 'stale' }), 1);
});

test('a copy stays one across restarts, until its address leads to it or it is recovered', async (t) => {
  const place = temporaryDirectory();
  const [own, copied, recovered] = [join(place, 'own'), join(place, 'copied'), join(place, 'recovered')];
  const first = await start(t, 1, own);
  await first.bootstrap();
  await first.propose('add');
  await first.raft.shutdown();
  await cp(own, copied, { recursive: true });
  const port = Number(first.address.split(':')[1]);
  const original = await start(t, 1, own, { port });
  const copy = await start(t, 1, copied);
  await knowsOfCopy(original, 'COPY_RUNNING');
  await Promise.all([copy.raft.shutdown(), original.raft.shutdown()]);

  const restarted = await start(t, 1, copied);
  assert.match(await knowsOfCopy(restarted, 'COPIED_STORE'), /really moved.*copied\.json/);
  await assert.rejects(restarted.propose('add', { timeoutMs: 200 }));
  await restarted.raft.shutdown();

  await cp(copied, recovered, { recursive: true });
  await recoverQuorum({ directory: recovered, nodeId: 1, address: '127.0.0.1:1' });
  assert.equal(existsSync(join(recovered, 'copied.json')), false);

  const repaired = await start(t, 1, copied, { port });
  await until(() => repaired.health().ready);
  assert.equal(await repaired.propose('add'), 2);
  assert.equal(existsSync(join(copied, 'copied.json')), false);
});
