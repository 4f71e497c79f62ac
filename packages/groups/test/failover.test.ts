import assert from 'node:assert/strict';
import { test } from 'node:test';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

test("all groups accept writes long before the election timeout when their leader's process ends", async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hibernateAfterMs: 60_000, hardware: { goneHintRate: 1 } });
  const writeAll = (id: number): Promise<number[]> =>
    hosts.run(Promise.all(['a', 'b', 'c'].map((key) => hosts.host(id).group('list', key).propose('x'))));
  await writeAll(1);
  assert.ok([...hosts.host(1).parts.replicas.awake.values()].some(({ handle }) => handle.isLeader));
  await hosts.advance(2000);
  const crashedMs = hosts.nowMs;
  hosts.crash(1);
  assert.deepEqual(await writeAll(3), [2, 2, 2]);
  assert.ok(hosts.nowMs - crashedMs < 100, `${hosts.nowMs - crashedMs} ms of virtual time`);
});
