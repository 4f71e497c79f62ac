/** Requests for which the application's `apply` or `validate` throws. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ApplyFailedError, InvalidRequestError } from '../../src/base/errors.ts';
import { type KvNode, type KvRequest, startCluster } from '../support/cluster.ts';

class OutOfStock extends Error {
  override readonly name = 'OutOfStock';
  readonly code = 'STOCK';
  readonly left = { apples: 2 };
}

async function failureOf(node: KvNode, request: KvRequest): Promise<ApplyFailedError> {
  const error: unknown = await node.propose(request).catch((thrown: unknown) => thrown);
  assert.ok(error instanceof ApplyFailedError, String(error));
  return error;
}

test('fails only the request that throws, identically on every node, and restarts normally', async (t) => {
  const cluster = await startCluster(t, {
    ids: [1, 2, 3],
    onApply: ({ key }) => {
      if (key === 'bad') {
        throw new OutOfStock('two apples are left');
      }
    },
  });
  const told = cluster.node(3).events();
  for (const id of cluster.ids) {
    const error = await failureOf(cluster.node(id), { key: 'bad', value: 1 });
    assert.deepEqual(error.thrown, {
      name: 'OutOfStock',
      message: 'two apples are left',
      fields: { name: 'OutOfStock', code: 'STOCK', left: { apples: 2 } },
    });
    const { term, index } = error.logId;
    assert.equal(
      error.message,
      `apply threw OutOfStock: two apples are left; entry ${term}:${index} may be partially applied, identically on ` +
        'every node, because it runs without a rollback',
    );
    assert.ok(cluster.node(id).metrics().lastApplied.index >= index, 'the node that was asked has applied it too');
    assert.equal(await cluster.node(id).propose({ key: 'good', value: id }), id === 1 ? null : id - 1);
  }
  for await (const event of told) {
    if (event.type !== 'request-failed') {
      continue;
    }
    assert.ok(event.error instanceof OutOfStock);
    break;
  }
  for (const id of cluster.ids) {
    await cluster.restart(id);
  }
  await cluster.leader();
  assert.equal(await cluster.node(2).propose({ key: 'good', value: 4 }), 3);
});

test('fails only the request whatever the application throws, even a value that resembles a fatal error', async (t) => {
  const broken = new Proxy(new Error('broken'), {
    getPrototypeOf: () => {
      throw new Error('looked at');
    },
  });
  const thrown = new Map<string, unknown>([
    ['seats', new RangeError('an allocation of 5 seats is out of the budget')],
    ['text of a caller', new RangeError('no such item: "Maximum call stack size exceeded"')],
    ['proxy', broken],
  ]);
  const cluster = await startCluster(t, {
    ids: [1, 2],
    onApply: ({ key }) => {
      if (thrown.has(key)) {
        throw thrown.get(key);
      }
    },
  });
  for (const key of thrown.keys()) {
    await failureOf(cluster.node(2), { key, value: 1 });
  }
  assert.equal(await cluster.node(2).propose({ key: 'good', value: 1 }), null);
});

test('detects through the state comparison that a request threw on only some nodes', async (t) => {
  const cluster = await startCluster(t, {
    ids: [1, 2, 3],
    config: { snapshotLogsSinceLast: 10 },
    onApply: ({ key }, id) => {
      if (key === 'again' && id === 2) {
        throw new Error('this release knows no such key');
      }
    },
  });
  const events = cluster.node(2).events();
  // The states are equal: the other nodes only write values that are already present.
  for (const { stateMachine } of cluster.ids.map((id) => cluster.member(id))) {
    stateMachine.state.set('again', 1);
  }
  await cluster.node(1).propose({ key: 'again', value: 1 });
  while (cluster.node(1).metrics().lastApplied.index < 10) {
    await cluster.node(1).propose({ key: 'a', value: 1 });
  }
  for await (const event of events) {
    if (event.type !== 'reason-stated') {
      continue;
    }
    assert.equal(event.reason.code, 'STATE_DIVERGED');
    break;
  }
});

test('validates a request only on the leader, whose release may accept more than a follower', async (t) => {
  const validate = t.mock.fn();
  const cluster = await startCluster(t, { ids: [1, 2], validate });
  await cluster.node(2).propose({ key: 'a', value: 1 });
  assert.equal(validate.mock.callCount(), 1);
});

test('never appends an invalid request, on whichever node it is proposed', async (t) => {
  const cluster = await startCluster(t, {
    ids: [1, 2, 3],
    validate: (request) => {
      if (request.key === '') {
        throw Object.assign(new RangeError('a key has at least one character'), { field: 'key' });
      }
      if (request.key === 'later') {
        return Promise.reject(new Error('later'));
      }
      // Changes that `validate` makes to the request have no effect.
      Object.assign(request, { value: 'changed' });
      return undefined;
    },
  });
  const { index } = cluster.node(1).metrics().lastApplied;
  for (const id of cluster.ids) {
    const error: unknown = await cluster
      .node(id)
      .propose({ key: '', value: 1 })
      .catch((thrown: unknown) => thrown);
    assert.ok(error instanceof InvalidRequestError, String(error));
    const message = 'a key has at least one character';
    assert.deepEqual(error.thrown, { name: 'RangeError', message, fields: { field: 'key' } });
    await assert.rejects(cluster.node(id).propose({ key: 'later', value: 1 }), /it must be synchronous/);
  }
  const { logId } = await cluster.node(1).clientWrite({ key: 'a', value: 1 });
  assert.equal(logId.index, index + 1);
  await cluster.applied(logId.index);
  assert.deepEqual(
    cluster.ids.map((id) => cluster.value(id, 'a')),
    [1, 1, 1],
  );
});
