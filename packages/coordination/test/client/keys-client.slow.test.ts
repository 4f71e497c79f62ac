/** `KeysClient`: the API for processes outside the cluster. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';
import { serialize } from 'node:v8';
import { BusyError } from 'zlayer-consensus';
import { prefixRange } from '../../src/client/items.ts';
import { contenderPrefix } from '../../src/client/lock.ts';
import { RevisionCompactedError } from '../../src/errors.ts';
import { Cluster } from '../support/cluster.ts';

describe('KeysClient', () => {
  test('reads and writes the same keys as the nodes', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader] = await cluster.roles();
    const client = cluster.client(t);
    const revision = await client.put('jobs/1', 'ready');
    assert.equal((await leader.keys.get('jobs/1'))?.modRevision, revision);
    await leader.keys.put('jobs/2', 'ready');
    assert.deepEqual(
      (await client.list('jobs/')).map(({ key }) => key),
      ['jobs/1', 'jobs/2'],
    );
    assert.equal(await client.delete('jobs/1'), true);
    assert.equal(await client.get('jobs/1'), null);
    await assert.rejects(client.put('', 'x'), { name: 'CoordinationError', code: 'EMPTY_KEY' });
  });

  test('combines the puts of one tick into one entry, in call order', async (t) => {
    const cluster = await Cluster.start(t);
    const client = cluster.client(t);
    const first = await client.put('a', '0');
    const { mock } = t.mock.method(client.client, 'propose');
    const puts = [client.put('a', '1'), client.put('a', '2'), client.put('a', '3', { timeoutMs: 60_000 })];
    assert.deepEqual(await Promise.all(puts), [first + 1, first + 2, first + 3]);
    assert.deepEqual(
      mock.calls.map((call) => call.arguments[0].type),
      ['batch', 'put'],
    );
  });

  test('combines the gets of one tick into one query, and fails an invalid get alone', async (t) => {
    const client = (await Cluster.start(t)).client(t);
    await client.put('a', '1');
    const { mock } = t.mock.method(client.client, 'query');
    const gets = ['a', '', 'b'].map((key) =>
      client.get(key).then(
        (item) => item?.value.toString(),
        ({ code }) => code,
      ),
    );
    assert.deepEqual(await Promise.all(gets), ['1', 'EMPTY_KEY', undefined]);
    assert.equal(mock.callCount(), 1);
    const writing = {
      type: 'transaction',
      compare: [],
      success: [{ type: 'delete', key: Buffer.from('a') }],
      failure: [],
    };
    await assert.rejects(client.client.query(writing), /cannot contain a delete; propose it/);
  });

  test('delivers revisions whole, even if one of them or several together exceed the size of a response', async (t) => {
    const client = (await Cluster.start(t)).client(t);
    const call = t.mock.method(client.client, 'call');
    const keys = [...'01234567'].map((name) => `large/${name}`);
    const fromRevision = 1 + (await client.put('other', ''));
    for (const key of keys) {
      await client.put(key, Buffer.alloc(5_000_000));
    }
    await client.client.propose({ type: 'delete', ...prefixRange('large/') });
    await client.put('large/last', '');
    const seen: string[][] = [];
    for await (const { events } of client.watch('large/', { fromRevision, withPrevious: true })) {
      const sizes = events.map(({ key, item, previous }) => `${key} ${(item ?? previous)?.value.byteLength}`);
      if (seen.push(sizes) === 10) {
        break;
      }
    }
    const large = keys.map((key) => `${key} 5000000`);
    assert.deepEqual(seen, [...large.map((pair) => [pair]), large, ['large/last 0']]);
    for (const { result } of call.mock.calls) {
      assert.ok(serialize(await result).byteLength < 6_000_000);
    }
  });

  test('resumes a watch without gaps or duplicates when its node fails', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const client = cluster.client(t);
    const seen: string[] = [];
    const fromRevision = 1 + (await client.put('n', 'before'));
    const watching = (async () => {
      for await (const { events } of client.watch('n/', { fromRevision })) {
        seen.push(...events.map(({ item }) => String(item?.value)));
        if (seen.length >= 20) {
          break;
        }
      }
    })();
    const writer = cluster.client(t);
    for (let n = 1; n <= 20; n += 1) {
      if (n === 10) {
        await leader.node.raft.shutdown();
      }
      await writer.put('n/1', `${n}`);
    }
    await watching;
    assert.deepEqual(
      seen,
      Array.from({ length: 20 }, (_, n) => `${n + 1}`),
    );
    await second.node.propose({ type: 'compact', revision: second.state.revisions.newest });
    await assert.rejects(
      client.watch('n/', { fromRevision: 1 })[Symbol.asyncIterator]().next(),
      RevisionCompactedError,
    );
  });

  test('moves a watch to another node when its node is partitioned', { timeout: 60_000 }, async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, ...others] = await cluster.roles();
    const client = cluster.client(t);
    const fromRevision = 1 + (await client.put('n', 'before'));
    const { mock } = t.mock.method(client.client, 'call');
    const next = client.watch('n/', { fromRevision })[Symbol.asyncIterator]().next();
    for (const { node } of others) {
      cluster.hub.cut(leader.node.address, node.address);
    }
    await (await cluster.leader(others)).keys.put('n/1', 'after');
    assert.equal((await next).value?.revision, fromRevision);
    assert.equal(mock.callCount(), 1, 'the call was sent on, and did not run out of time');
  });

  test('acquires a lock through another node when its node is partitioned', { timeout: 60_000 }, async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, holder, third] = await cluster.roles();
    const client = cluster.client(t);
    const held = await holder.keys.election('job').campaign();
    const { promise: isAsked, resolve } = Promise.withResolvers<void>();
    const call = client.client.call.bind(client.client);
    t.mock.method(client.client, 'call', (...given: Parameters<typeof call>) => {
      resolve();
      return call(...given);
    });
    const locked = client.lock('job', { ttlMs: 60_000 }, ({ token }) => token);
    await isAsked;
    for (const { node } of [holder, third]) {
      cluster.hub.cut(leader.node.address, node.address);
    }
    await cluster.leader([holder, third]);
    await held.resign();
    assert.ok((await locked) > held.token);
  });

  test('ends a pending watch immediately on return(), as a node does', async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys: own }] = await cluster.roles();
    for (const keys of [own, cluster.client(t)]) {
      const [followed, leaders] = [keys.follow('none/'), keys.election('none').watch()];
      await Promise.all([followed.next(), leaders.next()]);
      for (const values of [keys.watch('none/')[Symbol.asyncIterator](), followed, leaders]) {
        const next = values.next();
        await values.return?.();
        assert.equal((await next).done, true);
      }
    }
  });

  test('rejects watches beyond the limit that protects lease renewals', async (t) => {
    const client = (await Cluster.start(t)).client(t);
    t.mock.method(client.client, 'call', (_call: unknown, { signal }: { signal: AbortSignal }) =>
      once(signal, 'abort').then(() => signal.throwIfAborted()),
    );
    const begin = () => client.watch('none/', { fromRevision: 1 })[Symbol.asyncIterator]();
    const [first, ...others] = Array.from({ length: 3000 }, begin).map((each) => ({ each, next: each.next() }));
    await assert.rejects(begin().next(), { code: 'BUSY', message: /3000 watches/ });
    await first?.each.return?.();
    const again = begin();
    const next = again.next();
    await Promise.all([again, ...others.map(({ each }) => each)].map((each) => each.return?.()));
    assert.equal((await next).done, true);
  });

  test('shares a lock with nodes, with increasing fencing tokens', async (t) => {
    const cluster = await Cluster.start(t);
    const { members } = cluster;
    const [one, two] = [cluster.client(t), cluster.client(t)];
    let holders = 0;
    const tokens: number[] = [];
    const contenders = [one, members[0]?.keys, two, members[1]?.keys, one].filter((keys) => keys !== undefined);
    await Promise.all(
      contenders.map((keys) =>
        keys.lock('lock', {}, async ({ token, proof, signal }) => {
          holders += 1;
          assert.equal(holders, 1);
          tokens.push(token);
          await keys.put('last', `${token}`, { lock: { token, proof, signal } });
          holders -= 1;
        }),
      ),
    );
    assert.equal(tokens.length, 5);
    assert.deepEqual(
      tokens,
      tokens.toSorted((a, b) => a - b),
    );
  });

  test('takes part in elections and follows config values', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader] = await cluster.roles();
    const client = cluster.client(t);
    const campaign = await client.election('boss').campaign({ value: 'client' });
    assert.equal((await leader.keys.election('boss').leader())?.value, 'client');
    await campaign.resign();
    assert.equal(await client.election('boss').leader(), null);
    const config = await client.config('limit', Number);
    assert.equal(config.value, null);
    await leader.keys.put('limit', '5');
    // Each iteration is a round trip to a node, which gives the watch time to deliver the value.
    while (config.value === null) {
      await client.get('limit');
    }
    assert.equal(config.value, 5);
  });
});

describe('a waiting client', () => {
  test('leaves the lock queue when it is closed', async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys, state }] = await cluster.roles();
    await keys.election('lock').campaign({ ttlMs: 60_000 });
    const client = cluster.client(t);
    const called = Promise.withResolvers<void>();
    const call = client.client.call.bind(client.client);
    t.mock.method(client.client, 'call', (...given: Parameters<typeof call>) => {
      called.resolve();
      return call(...given);
    });
    const standby = client.leaderTask('lock', {}, () => assert.fail('the lock is held'));
    await called.promise;
    await client.close();
    await standby;
    assert.equal(state.range({ type: 'range', ...prefixRange(contenderPrefix('lock')) }).keyValues.length, 1);
  });

  test('keeps its process alive while no node runs', async () => {
    const program = `
      import { KeysClient } from 'zlayer-coordination';
      const keys = new KeysClient({ endpoints: ['127.0.0.1:1'], timeoutMs: 20 });
      await keys.leaderTask('lock', { signal: AbortSignal.timeout(600) }, () => {});
      await keys.close();
      console.log('ended by its signal');`;
    const { stdout } = await promisify(execFile)(process.execPath, [
      '--conditions=zlayer-source',
      '--input-type=module',
      '-e',
      program,
    ]);
    assert.equal(stdout, 'ended by its signal\n');
  });

  test('retries after BUSY', async (t) => {
    const cluster = await Cluster.start(t);
    const client = cluster.client(t);
    for (const name of ['call', 'query'] as const) {
      t.mock.method(client.client, name, () => Promise.reject(new BusyError('session', 'later')), { times: 1 });
    }
    const shown = client.follow('jobs/');
    assert.deepEqual((await shown.next()).value, []);
    await client.put('jobs/1', '');
    assert.equal((await shown.next()).value?.length, 1);
  });

  test('never reads older data from a lagging node', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, follower] = await cluster.roles();
    const behind = follower.node;
    const client = cluster.client(t, [follower]);
    cluster.hub.cut(leader.node.address, behind.address);
    await leader.keys.put('jobs/1', '');
    const query = behind.query.bind(behind);
    t.mock.method(behind, 'query', (...given: Parameters<typeof query>) => {
      cluster.hub.heal();
      return query(...given);
    });
    assert.equal((await client.follow('jobs/').next()).value?.length, 1);
  });
});

test('retries the release of a lock after BUSY', async (t) => {
  const client = (await Cluster.start(t)).client(t);
  const { resign } = await client.election('lock').campaign({ ttlMs: 60_000 });
  t.mock.method(client.client, 'propose', () => Promise.reject(new BusyError('session', 'later')), { times: 1 });
  await resign();
  assert.equal(await client.election('lock').leader(), null);
});
