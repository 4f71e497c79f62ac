import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Cluster } from '../support/cluster.ts';

const LONG = { ttlMs: 60_000 };

describe('an election', () => {
  test('reports the leader and its value to all observers', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const shown = third.keys.election('shard').watch();
    const next = async () => (await shown.next()).value;
    assert.equal(await next(), null);
    const first = await leader.keys.election('shard').campaign({ ...LONG, value: 'first' });
    assert.deepEqual(await next(), { value: 'first', token: first.token });
    const waiting = second.keys.election('shard').campaign({ ...LONG, value: 'second' });
    await first.proclaim('ready');
    assert.deepEqual(await next(), { value: 'ready', token: first.token });
    assert.deepEqual(await second.keys.election('shard').leader(), { value: 'ready', token: first.token });
    await first.resign();
    assert.ok(first.signal.aborted);
    const { token, resign } = await waiting;
    assert.ok(token > first.token);
    assert.deepEqual(await next(), { value: 'second', token });
    await assert.rejects(first.proclaim('still there'), { code: 'LEASE_ENDED' });
    await resign();
    assert.equal(await next(), null);
    assert.equal(await second.keys.election('shard').leader(), null);
  });

  test("elects the next candidate when the leader's signal aborts", async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys }, second] = await cluster.roles();
    const abort = new AbortController();
    const first = await keys.election('shard').campaign({ signal: abort.signal });
    abort.abort();
    assert.ok((await second.keys.election('shard').campaign()).token > first.token);
  });

  test('throws from a watch when its signal aborts', async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys }] = await cluster.roles();
    const abort = new AbortController();
    const shown = keys.election('shard').watch({ signal: abort.signal });
    await shown.next();
    const waiting = shown.next();
    abort.abort();
    await assert.rejects(waiting, { name: 'AbortError' });
  });

  test('reports the holder of the lock of the same name as the leader', async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys }, second] = await cluster.roles();
    await keys.leaderTask('sweep', { ...LONG, value: 'here' }, async ({ token }) => {
      assert.deepEqual(await second.keys.election('sweep').leader(), { value: 'here', token });
    });
    assert.throws(() => keys.election(''), { code: 'MALFORMED' });
  });
});
