import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { PayloadTooLargeError } from 'zlayer-consensus';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { ChangeQueue } from '../../src/client/change-queue.ts';
import type { Request, Response, SingleRequest, SingleResponse } from '../../src/core/requests.ts';

const revoke = (lease: bigint): SingleRequest => ({ type: 'revoke', lease });
/** Returns a response whose revision identifies the request. */
const responseTo = (request: SingleRequest): SingleResponse => ({
  type: 'done',
  revision: request.type === 'revoke' ? Number(request.lease) : 0,
});

/** Creates a queue and records the number of requests in each proposed entry. `reject` may throw. */
function queueWith(reject: (count: number) => void = () => undefined) {
  const counts: number[] = [];
  const propose = async (request: Request): Promise<Response> => {
    const requests = request.type === 'batch' ? request.requests : [request];
    counts.push(requests.length);
    reject(requests.length);
    return request.type === 'batch' ? { type: 'batch', responses: requests.map(responseTo) } : responseTo(request);
  };
  return { queue: new ChangeQueue(propose, new FakeTime({ immediates: 'real' })), counts };
}

/** Creates a queue with two entries in flight, which the test settles, and three requests waiting behind them. */
async function busyQueue() {
  const time = new FakeTime({ immediates: 'real' });
  const counts: number[] = [];
  const pending: PromiseWithResolvers<Response>[] = [];
  const queue = new ChangeQueue((request) => {
    const result = Promise.withResolvers<Response>();
    counts.push(request.type === 'batch' ? request.requests.length : 1);
    pending.push(result);
    return result.promise;
  }, time);
  for (const lease of [1n, 2n, 3n, 4n, 5n]) {
    queue.propose(revoke(lease)).catch(() => undefined);
    await nextTurn();
  }
  assert.deepEqual(counts, [1, 1]);
  return { queue, time, counts, pending };
}

async function revisionsOf(queue: ChangeQueue, count: number): Promise<readonly unknown[]> {
  const leases = Array.from({ length: count }, (_, index) => BigInt(index + 1));
  const responses = await Promise.all(leases.map((lease) => queue.propose(revoke(lease))));
  return responses.map((response) => 'revision' in response && response.revision);
}

describe('ChangeQueue', () => {
  test('combines concurrent writes into one entry and returns each its own response', async () => {
    const { queue, counts } = queueWith();
    assert.deepEqual(await revisionsOf(queue, 3), [1, 2, 3]);
    assert.deepEqual(await revisionsOf(queue, 1), [1]);
    assert.equal((await revisionsOf(queue, 300)).length, 300);
    assert.deepEqual(counts, [3, 1, 128, 128, 44]);
  });

  test('proposes requests that return values separately and in order', async () => {
    const { queue, counts } = queueWith();
    const range = { type: 'range', key: Buffer.from('a') } as const;
    const reading = { type: 'transaction', compare: [], success: [], failure: [range] } as const;
    const remove = { type: 'delete', key: range.key } as const;
    const requests = [remove, remove, reading, { ...remove, withPrevious: true }, remove];
    await Promise.all(requests.map((request) => queue.propose(request)));
    assert.deepEqual(counts, [2, 1, 1, 1]);
  });

  for (const outcome of ['succeeds', 'fails']) {
    test(`holds requests back while two entries are in flight, until one of them ${outcome}`, async () => {
      const { counts, pending } = await busyQueue();
      if (outcome === 'fails') {
        pending[1]?.reject(new Error('rejected'));
      } else {
        pending[1]?.resolve(responseTo(revoke(2n)));
      }
      await nextTurn();
      await nextTurn();
      assert.deepEqual(counts, [1, 1, 3]);
    });
  }

  test('holds requests back behind one entry until they are as many or it completes', async () => {
    const { queue, counts, pending } = await busyQueue();
    const respond = async (entry: number, response: Response): Promise<void> => {
      pending[entry]?.resolve(response);
      await nextTurn();
      await nextTurn();
    };
    const propose = async (): Promise<void> => {
      void queue.propose(revoke(9n));
      await nextTurn();
    };
    const three = { type: 'batch', responses: [1n, 2n, 3n].map(revoke).map(responseTo) } as const;
    await respond(0, responseTo(revoke(1n)));
    await respond(1, responseTo(revoke(2n)));
    await propose();
    await propose();
    assert.deepEqual(counts, [1, 1, 3]);
    await propose();
    assert.deepEqual(counts, [1, 1, 3, 3]);
    await respond(2, three);
    await propose();
    assert.deepEqual(counts, [1, 1, 3, 3]);
    await respond(3, three);
    assert.deepEqual(counts, [1, 1, 3, 3, 1]);
  });

  test('sends held requests after 50 ms if no entry completes', async () => {
    const { time, counts } = await busyQueue();
    time.tick(50);
    assert.deepEqual(counts, [1, 1, 3]);
  });

  test('flushes held requests before an unbatched request', async () => {
    const { queue, counts } = await busyQueue();
    void queue.propose({ type: 'range', key: Buffer.from('a') });
    assert.deepEqual(counts, [1, 1, 3, 1]);
  });

  test('starts a new entry before a batch would exceed 1 MiB', async () => {
    const { queue, counts } = queueWith();
    const put = (kib: number) => ({ type: 'put', key: Buffer.from('a'), value: Buffer.alloc(kib * 1024) }) as const;
    const transaction = { type: 'transaction', compare: [], success: [put(400)], failure: [] } as const;
    const requests = [put(400), transaction, put(400), put(2000), put(1), put(1)];
    await Promise.all(requests.map((request) => queue.propose(request)));
    assert.deepEqual(counts, [2, 1, 1, 2]);
  });

  test('sends requests individually when their batch is too large', async () => {
    const { queue, counts } = queueWith((count) => {
      if (count > 1) {
        throw new PayloadTooLargeError(10, 5);
      }
    });
    assert.deepEqual(await revisionsOf(queue, 3), [1, 2, 3]);
    assert.deepEqual(counts, [3, 1, 1, 1]);
  });
});

test('drops a request that is aborted before it is proposed, and aborts an entry with its last caller', async () => {
  const proposed: { request: Request; signal: AbortSignal | undefined }[] = [];
  const queue = new ChangeQueue(
    (request, signal) => {
      proposed.push({ request, signal });
      return new Promise(() => undefined);
    },
    new FakeTime({ immediates: 'real' }),
  );
  const callers = [new AbortController(), new AbortController(), new AbortController()] as const;
  const [early] = callers.map(({ signal }, index) => queue.propose(revoke(BigInt(index)), signal));
  callers[0].abort();
  await assert.rejects(Promise.resolve(early), { name: 'AbortError' });
  const [entry] = proposed;
  assert.deepEqual(entry?.request, { type: 'batch', requests: [revoke(1n), revoke(2n)] });
  callers[1].abort();
  assert.equal(entry?.signal?.aborted, false);
  callers[2].abort();
  assert.equal(entry?.signal?.aborted, true);
});
