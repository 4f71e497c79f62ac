import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { PayloadTooLargeError } from 'zlayer-consensus';
import { ChangeQueue } from '../../src/client/change-queue.ts';
import type { Request, Response, SingleRequest, SingleResponse } from '../../src/core/requests.ts';
import { HandTime } from '../support/hand-time.ts';

const revoke = (lease: bigint): SingleRequest => ({ type: 'revoke', lease });
/** Tells by its revision which request it answers. */
const answerTo = (request: SingleRequest): SingleResponse => ({
  type: 'done',
  revision: request.type === 'revoke' ? Number(request.lease) : 0,
});

/** A queue, and how many requests each entry had that it proposed; `refuse` may throw. */
function queueWith(refuse: (count: number) => void = () => undefined) {
  const counts: number[] = [];
  const propose = async (request: Request): Promise<Response> => {
    const requests = request.type === 'batch' ? request.requests : [request];
    counts.push(requests.length);
    refuse(requests.length);
    return request.type === 'batch' ? { type: 'batch', responses: requests.map(answerTo) } : answerTo(request);
  };
  return { queue: new ChangeQueue(propose, new HandTime()), counts };
}

/** A queue with two entries under way, which are answered when the test says so, and three requests behind them. */
async function busyQueue() {
  const time = new HandTime();
  const counts: number[] = [];
  const unanswered: PromiseWithResolvers<Response>[] = [];
  const queue = new ChangeQueue((request) => {
    const answer = Promise.withResolvers<Response>();
    counts.push(request.type === 'batch' ? request.requests.length : 1);
    unanswered.push(answer);
    return answer.promise;
  }, time);
  for (const lease of [1n, 2n, 3n, 4n, 5n]) {
    queue.propose(revoke(lease)).catch(() => undefined);
    await nextTurn();
  }
  assert.deepEqual(counts, [1, 1]);
  return { queue, time, counts, unanswered };
}

async function revisionsOf(queue: ChangeQueue, count: number): Promise<readonly unknown[]> {
  const leases = Array.from({ length: count }, (_, index) => BigInt(index + 1));
  const responses = await Promise.all(leases.map((lease) => queue.propose(revoke(lease))));
  return responses.map((response) => 'revision' in response && response.revision);
}

describe('changes', () => {
  test('that come together are one entry, and each gets its own answer', async () => {
    const { queue, counts } = queueWith();
    assert.deepEqual(await revisionsOf(queue, 3), [1, 2, 3]);
    assert.deepEqual(await revisionsOf(queue, 1), [1]);
    assert.equal((await revisionsOf(queue, 300)).length, 300);
    assert.deepEqual(counts, [3, 1, 128, 128, 44]);
  });

  test('go by themselves when they read, as their answers may be large, and overtake nothing', async () => {
    const { queue, counts } = queueWith();
    const range = { type: 'range', key: Buffer.from('a') } as const;
    const reading = { type: 'transaction', compare: [], success: [], failure: [range] } as const;
    const remove = { type: 'delete', key: range.key } as const;
    const requests = [remove, remove, reading, { ...remove, withPrevious: true }, remove];
    await Promise.all(requests.map((request) => queue.propose(request)));
    assert.deepEqual(counts, [2, 1, 1, 1]);
  });

  for (const outcome of ['is answered', 'fails']) {
    test(`gather while two entries are under way, until one of them ${outcome}`, async () => {
      const { counts, unanswered } = await busyQueue();
      if (outcome === 'fails') {
        unanswered[1]?.reject(new Error('refused'));
      } else {
        unanswered[1]?.resolve(answerTo(revoke(2n)));
      }
      await nextTurn();
      await nextTurn();
      assert.deepEqual(counts, [1, 1, 3]);
    });
  }

  test('gather behind one entry until they are as many, or it is answered', async () => {
    const { queue, counts, unanswered } = await busyQueue();
    const answer = async (entry: number, response: Response): Promise<void> => {
      unanswered[entry]?.resolve(response);
      await nextTurn();
      await nextTurn();
    };
    const propose = async (): Promise<void> => {
      void queue.propose(revoke(9n));
      await nextTurn();
    };
    const three = { type: 'batch', responses: [1n, 2n, 3n].map(revoke).map(answerTo) } as const;
    await answer(0, answerTo(revoke(1n)));
    await answer(1, answerTo(revoke(2n)));
    await propose();
    await propose();
    assert.deepEqual(counts, [1, 1, 3]);
    await propose();
    assert.deepEqual(counts, [1, 1, 3, 3]);
    await answer(2, three);
    await propose();
    assert.deepEqual(counts, [1, 1, 3, 3]);
    await answer(3, three);
    assert.deepEqual(counts, [1, 1, 3, 3, 1]);
  });

  test('wait no longer than 50 ms for entries that get no answer', async () => {
    const { time, counts } = await busyQueue();
    time.advance(50);
    assert.deepEqual(counts, [1, 1, 3]);
  });

  test('that gather are not overtaken by one that goes by itself', async () => {
    const { queue, counts } = await busyQueue();
    void queue.propose({ type: 'range', key: Buffer.from('a') });
    assert.deepEqual(counts, [1, 1, 3, 1]);
  });

  test('that are too large together are sent one by one', async () => {
    const { queue, counts } = queueWith((count) => {
      if (count > 1) {
        throw new PayloadTooLargeError(10, 5);
      }
    });
    assert.deepEqual(await revisionsOf(queue, 3), [1, 2, 3]);
    assert.deepEqual(counts, [3, 1, 1, 1]);
  });
});

test('a request that is given up before it is proposed is left out, and an entry is given up with its last caller', async () => {
  const proposed: { request: Request; signal: AbortSignal | undefined }[] = [];
  const queue = new ChangeQueue((request, signal) => {
    proposed.push({ request, signal });
    return new Promise(() => undefined);
  }, new HandTime());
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
