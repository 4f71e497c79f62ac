import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { ConsensusNodeBuilder, openDurableStorage } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { LmdbStateMachine } from '../../src/index.ts';

test('remembers the active request version across a restart', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-versions-'));
  t.after(() => rm(directory, { recursive: true }));
  const start = async (max: number) => {
    const stateMachine = new LmdbStateMachine<string, string>({
      directory: join(directory, 'state'),
      versions: { min: 1, max },
      apply: (transaction, request, { version }) => {
        transaction.table('requests').put(request, version);
        return `${request} ${version}`;
      },
    });
    const storage = await openDurableStorage({ directory });
    return await new ConsensusNodeBuilder<string, string>(1, 'a:1')
      .withConfig({ heartbeatIntervalMs: 20, electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200 })
      .buildWith(storage, stateMachine, new MemHub().network('a:1'));
  };
  const first = await start(1);
  await first.bootstrap();
  assert.equal(await first.propose('a'), 'a 1');
  await first.shutdown();
  const second = await start(2);
  await second.wait().metrics(() => second.requestVersion() === 2, 'version 2');
  assert.equal(await second.propose('b'), 'b 2');
  await second.shutdown();
  await assert.rejects(start(1), /up to 1; start a release that supports version 2/);
  const third = await start(3);
  assert.ok(third.requestVersion() >= 2);
  await third.shutdown();
});
