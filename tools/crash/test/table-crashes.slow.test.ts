/** Checks that the kills of the table workload land in the intended phases, and that its checker can fail. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import { allRowsOf } from '../../../packages/lmdb/src/rows/encoded-rows.ts';
import { KEYS_PREFIX } from '../../../packages/lmdb/src/rows/state-key.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { whenLeading } from '../nodes/durable-node.ts';
import { IDS_PER_PROCESS } from '../nodes/ledger.ts';
import { runVictim } from '../support/victim.ts';
import { tableCrashes } from '../tables/table-crashes.ts';
import { startTableNode } from '../tables/table-node.ts';

test('tables recover from SIGKILL in a sliced write, in its recovery and in the installation of a snapshot', async () => {
  const directory = temporaryDirectory();
  const checker = tableCrashes.createChecker();
  const kills = [
    ['write redo done', 1, 'window: redo rows, but no mark'],
    ['write mark done', 1, 'window: a mark, and unwritten slices'],
    ['write slice done', 1, 'window: a start is finishing the write'],
    ['build sync', 1, 'snapshot: the new state is being built'],
    ['remove state', 1, 'snapshot: the old state is not removed'],
  ] as const;
  for (const [seed, [name, occurrence, phase]] of kills.entries()) {
    const killPoint = { name, occurrence, delayUs: 0, by: 'self' } as const;
    const reports = await runVictim({ workload: tableCrashes.name, directory, seed, killPoint });
    const { phases = [] } = await checker.check({ directory, seed, reports, isPowerCut: false });
    assert.ok(phases.includes(phase), `the kill at '${name}' has interrupted only: ${phases.join('; ')}`);
  }
});

test('the checker of tables detects a lost idempotency key', async () => {
  const directory = temporaryDirectory();
  const id = IDS_PER_PROCESS + 1;
  {
    const release = { version: 1, hasShortKeys: true };
    await using leader = await startTableNode(1, { directory, hub: new MemHub(), release });
    await leader.node.bootstrap();
    await whenLeading(leader.node);
    await leader.post(id);
    await leader.node.wait().metrics(() => leader.readEncoded((rows) => rows.count(allRowsOf(KEYS_PREFIX))) === 0);
  }
  const killed = { directory, seed: 1, isPowerCut: false };
  const call = { name: 'call propose', number: id };
  await tableCrashes.createChecker().check({ ...killed, reports: [{ name: 'short keys', number: 1 }, call] });
  await assert.rejects(
    tableCrashes.createChecker().check({ ...killed, reports: [call] }),
    /key of proposal \d+ is lost/,
  );
});
