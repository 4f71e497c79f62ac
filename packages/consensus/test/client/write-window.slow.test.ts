/** A client bounds the writes that it has in flight. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Deadline } from '../../src/base/deadline.ts';
import { BusyError } from '../../src/base/errors.ts';
import { sleep } from '../../src/base/retry.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { SKIPS_WRITE_WINDOW, type WriteSlot, WriteWindow } from '../../src/client/write-window.ts';
import { addressOf, type KvRequest, type KvResponse } from '../support/cluster.ts';
import { portsOn } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';
import { override } from '../support/override.ts';
import { Callers, withSlowLink } from '../support/slow-link.ts';
import { startVirtualCluster } from './virtual-cluster.ts';

const BUSY = { code: 'BUSY', limit: 'requests' };
const LARGE = 'x'.repeat(10_000);

describe('the window', () => {
  function create(sendMarker: (() => Promise<unknown>) | null = null) {
    const clock = new FakeTime();
    const window = new WriteWindow({
      clock,
      timers: clock,
      closed: new AbortController().signal,
      waiting: { bytes: 0 },
      sendMarker,
      lastError: () => null,
    });
    const deadline = (): Deadline => new Deadline(clock, {}, 1000);
    const fill = (bytes = 1): WriteSlot[] => {
      const slots: WriteSlot[] = [];
      for (let slot = window.tryEnter(bytes); slot !== null; slot = window.tryEnter(bytes)) {
        slots.push(slot);
      }
      return slots;
    };
    const admitted: string[] = [];
    const wait = (name: string, signal = new AbortController().signal, bytes = 1) =>
      window.wait(deadline(), signal, bytes).then(() => void admitted.push(name));
    const leave = async (slots: readonly WriteSlot[], outcome?: 'response' | 'silence'): Promise<void> => {
      for (const slot of slots) {
        if (outcome === 'response') {
          window.onResponse(slot, deadline());
        } else if (outcome === 'silence') {
          window.onSilence(slot);
        }
        window.leave(slot);
      }
      await setImmediate();
    };
    return { window, deadline, clock, fill, wait, leave, admitted };
  }

  test('shrinks by one for each silence, down to one write, and doubles with quick responses', async () => {
    const { fill, leave } = create();
    const first = fill();
    assert.equal(first.length, 256);
    await leave(first, 'silence');
    for (const size of [1, 2, 4, 8]) {
      const slots = fill();
      assert.equal(slots.length, size);
      await leave(slots, 'response');
    }
  });

  test('grows beyond its initial size only while it is full, and barely with slow responses', async () => {
    const { clock, fill, leave } = create();
    await leave(fill(), 'response');
    const slots = fill();
    assert.equal(slots.length, 257);
    clock.spend(300);
    await leave(slots, 'response');
    await leave(fill(), 'silence');
    await leave(fill(), 'response');
    assert.ok(fill().length <= 3);
  });

  test('does not regain its size from slow responses while it has room', async () => {
    const { clock, fill, leave } = create();
    await leave(fill(), 'silence');
    await leave(fill(), 'response');
    for (let round = 0; round < 10; round += 1) {
      const slots = fill();
      await leave(slots.splice(1));
      clock.spend(300);
      await leave(slots, 'response');
    }
    assert.equal(fill().length, 2);
  });

  test('admits the oldest write first, but the newest once one has waited for long', async () => {
    const { clock, fill, wait, leave, admitted } = create();
    const slots = fill();
    for (const name of 'abcde') {
      void wait(name);
    }
    await leave(slots.splice(0, 1));
    clock.spend(300);
    await leave(slots.splice(0, 4));
    void wait('f');
    void wait('g');
    await leave(slots.splice(0, 2));
    assert.equal(admitted.join(''), 'abedcfg');
  });

  test('refuses a write whose time is up, and never admits it later', async () => {
    const { fill, wait, leave, admitted } = create();
    const slots = fill();
    const controller = new AbortController();
    const [, middle] = [wait('a'), wait('b', controller.signal), wait('c')];
    controller.abort();
    await assert.rejects(middle, BUSY);
    await leave(slots);
    assert.deepEqual(admitted.sort(), ['a', 'c']);
  });

  test('counts bytes, and shrinks from the number of large writes that fill it', async () => {
    const { fill, leave } = create();
    const slots = fill(2 ** 20);
    assert.equal(slots.length, 16);
    await leave(slots, 'silence');
    assert.equal(fill().length, 1);
  });

  test('stays closed after a refusal, and then admits the retries first', async () => {
    const { window, deadline, clock, fill, wait, leave, admitted } = create();
    const slots = fill();
    void wait('new');
    window.onRefusal(100);
    void window.wait(deadline(), new AbortController().signal, 1, true).then(() => admitted.push('retry'));
    await leave(slots);
    await clock.advance(99);
    assert.deepEqual([admitted, fill()], [[], []]);
    await clock.advance(1);
    assert.deepEqual([admitted, fill().length], [['retry', 'new'], 253]);
  });

  test('holds at most 64 MiB of waiting writes', async () => {
    const { window, deadline, fill, leave } = create();
    const slots = fill();
    const waitLarge = () =>
      window.wait(deadline(), new AbortController().signal, 30 * 2 ** 20).then((slot) => window.leave(slot));
    void waitLarge();
    void waitLarge();
    await assert.rejects(waitLarge(), BUSY);
    await leave(slots.splice(0, 1));
    await Promise.all([waitLarge(), leave(slots)]);
  });

  test('does not count writes that were sent before a marker which has a response', async () => {
    const markers: PromiseWithResolvers<void>[] = [];
    const { fill, wait, leave, admitted } = create(() => {
      const marker = Promise.withResolvers<void>();
      markers.push(marker);
      return marker.promise;
    });
    const read = fill();
    void wait('a');
    markers[0]?.reject(new Error('no response'));
    await leave(read.splice(0, 1));
    assert.deepEqual([admitted, markers.length], [['a'], 1]);
    void wait('b');
    void wait('c');
    await leave(read.splice(0, 1));
    markers[1]?.resolve();
    await setImmediate();
    await leave(read, 'silence');
    assert.equal(fill().length, 254, 'only b and c count, and the window has not shrunk');
  });
});

describe('a client on a link for 50 writes per second', () => {
  async function start(t: TestContext) {
    const { cluster, time, run } = await startVirtualCluster(t);
    const ports = portsOn(time);
    const network = withSlowLink(cluster.hub.network('client:2'), ports, 500);
    const options = { endpoints: [addressOf(1)], clusterName: 'test', network, ...ports };
    const client = new ConsensusClient<KvRequest, KvResponse>(options);
    await run(client.propose({ key: 'first', value: 1 }));
    return { cluster, client, time, run };
  }

  test('recovers from a burst, although its callers retry', async (t) => {
    const { client, time, run } = await start(t);
    const callers = new Callers(time, () => client.propose({ key: 'a', value: LARGE }, { timeoutMs: 2000 }));
    await run(callers.offer(120, 4));
    await run(callers.offer(30, 20));
    assert.ok((await run(callers.offer(30, 5))) >= 29);
    await run(client.close());
  });

  test('never applies a write that has failed with BUSY', async (t) => {
    const { cluster, client, time, run } = await start(t);
    const writes = Array.from({ length: 600 }, (_, index) =>
      client.propose({ key: `key ${index}`, value: LARGE }, { timeoutMs: 2000 }).then(
        () => 'applied',
        (error) => error.code,
      ),
    );
    const outcomes = await run(Promise.all(writes));
    await time.advance(20_000);
    const refused = [...outcomes.keys()].filter((index) => outcomes[index] === 'BUSY');
    assert.ok(refused.length > 100);
    assert.ok(refused.every((index) => cluster.value(1, `key ${index}`) === undefined));
    await run(client.close());
  });

  test('ends a waiting write with the reason of its signal, and all of them when it is closed', async (t) => {
    const { client, time, run } = await start(t);
    const writes = Array.from({ length: 1000 }, () => client.propose({ key: 'a', value: LARGE }).catch((e) => e.code));
    const controller = new AbortController();
    const aborted = client.propose({ key: 'a', value: 1 }, { signal: controller.signal });
    controller.abort(new Error('enough'));
    await assert.rejects(run(aborted), /enough/);
    await run(client.close());
    const closedMs = time.nowMs();
    const waiting = writes.slice(400, 900);
    assert.deepEqual(new Set(await run(Promise.all(waiting))), new Set(['STOPPED']));
    assert.ok(time.nowMs() - closedMs < 1000);
  });
});

test('a burst of 10,000 writes succeeds on a healthy cluster, in call order', async (t) => {
  const { cluster, client, run } = await startVirtualCluster(t);
  await run(Promise.all(Array.from({ length: 10_000 }, (_, value) => client.propose({ key: 'a', value }))));
  assert.equal(cluster.value(1, 'a'), 9999);
});

test('3,500 callers get no BUSY from their session after a pause that is shorter than their timeout', async (t) => {
  const { client, time, run } = await startVirtualCluster(t);
  const write = () => client.propose({ key: 'a', value: 1 }, { timeoutMs: 1000 });
  await run(write());
  const callers = Array.from({ length: 3500 }, () => write().then(write));
  time.spend(300);
  await run(Promise.all(callers));
});

test('an unreachable cluster does not narrow the window, and a refusal names the cause', async (t) => {
  const { cluster, client, run } = await startVirtualCluster(t);
  await run(client.propose({ key: 'a', value: 0 }));
  cluster.hub.isolate('client:1');
  await run(client.query(null, { timeoutMs: 500 }).catch(() => undefined));
  const write = (timeoutMs: number) => client.propose({ key: 'a', value: 1 }, { timeoutMs }).catch((error) => error);
  for (let round = 0; round < 2; round += 1) {
    const errors = await run(Promise.all([...Array.from({ length: 256 }, () => write(1000)), write(500)]));
    assert.match(errors.pop().message, /earlier writes of this client have no response yet \(cannot reach/);
    assert.deepEqual(new Set(errors.map(({ code }) => code)), new Set(['UNREACHABLE']));
  }
});

/** Starts a client whose requests pass `intercept`, which may delay or refuse them. */
async function startIntercepted(t: TestContext, intercept: (time: FakeTime, bytes: number) => Promise<void> | void) {
  const { cluster, time, run } = await startVirtualCluster(t);
  const plain = cluster.hub.network('client:2');
  let isActive = false;
  const network = override(plain, {
    connect(peer, events) {
      const connection = plain.connect(peer, events);
      return override(connection, {
        async request(request, options) {
          await (isActive && request.method === 'propose' ? intercept(time, request.body.byteLength) : undefined);
          return await connection.request(request, options);
        },
      });
    },
  });
  const options = { endpoints: [addressOf(1)], clusterName: 'test', network, ...portsOn(time) };
  const client = new ConsensusClient<KvRequest, KvResponse>(options);
  await run(client.propose({ key: 'first', value: 1 }));
  isActive = true;
  return { cluster, client, time, run };
}

describe('a write that is refused with BUSY', () => {
  const overloaded = (retryAfterMs: number | null) => new BusyError('maxQueueDelayMs', 'overloaded', retryAfterMs);

  test('holds all writes back for retryAfterMs, and is then repeated', async (t) => {
    const sentMs: number[] = [];
    const { client, time, run } = await startIntercepted(t, (clock) => {
      if (sentMs.push(clock.nowMs()) === 1) {
        throw overloaded(300);
      }
    });
    const refused = client.propose({ key: 'a', value: 1 });
    await time.advance(100);
    await run(Promise.all([refused, client.propose({ key: 'b', value: 2 })]));
    assert.deepEqual(
      sentMs.map((ms) => ms - (sentMs[0] ?? 0)),
      [0, 300, 300],
    );
  });

  for (const [retryAfterMs, attempts] of [
    [null, 1],
    [600, 1],
    [300, 3],
  ] as const) {
    test(`with a retryAfterMs of ${retryAfterMs} fails after ${attempts} attempts, within its deadline`, async (t) => {
      let count = 0;
      const { client, time, run } = await startIntercepted(t, () => {
        count += 1;
        throw overloaded(retryAfterMs);
      });
      const startedMs = time.nowMs();
      const writing = client.propose({ key: 'a', value: 1 }, { timeoutMs: 1000 });
      await assert.rejects(run(writing), { code: 'BUSY', limit: 'maxQueueDelayMs' });
      assert.deepEqual([count, time.nowMs() - startedMs], [attempts, 300 * (attempts - 1)]);
    });
  }

  test('fails at once when the client is closed', async (t) => {
    const { client, time, run } = await startIntercepted(t, () => Promise.reject(overloaded(4000)));
    const writing = client.propose({ key: 'a', value: 1 }).catch((error) => error.code);
    await time.advance(10);
    await run(client.close());
    const closedMs = time.nowMs();
    assert.deepEqual([await run(writing), time.nowMs()], ['STOPPED', closedMs]);
  });

  test('sustains no overload of a node for which a refusal costs half as much as a write', async (t) => {
    // The node serves 100 writes per second, and refuses those that would wait for over 500 ms.
    let busyUntilMs = 0;
    const { client, time, run } = await startIntercepted(t, async (clock) => {
      const waitMs = Math.max(0, busyUntilMs - clock.nowMs());
      busyUntilMs = clock.nowMs() + waitMs + (waitMs > 500 ? 5 : 10);
      if (waitMs > 500) {
        throw overloaded(waitMs);
      }
      await sleep(clock, waitMs + 10);
    });
    const callers = new Callers(time, () => client.propose({ key: 'a', value: 1 }, { timeoutMs: 3000 }));
    await run(callers.offer(400, 3));
    assert.ok((await run(callers.offer(400, 5))) >= 85);
    await run(callers.offer(60, 5));
    assert.ok((await run(callers.offer(60, 3))) >= 58);
  });
});

test('writes wait for one that 4,000 have overtaken, and a renewal passes them', async (t) => {
  const slow = Promise.withResolvers<void>();
  const { cluster, client, time, run } = await startIntercepted(t, (_time, bytes) =>
    bytes > 5000 ? slow.promise : undefined,
  );
  const writes = Array.from({ length: 4500 }, (_, index) =>
    client.propose({ key: `key ${index}`, value: index === 0 ? LARGE : 1 }),
  );
  await time.advance(1000);
  const urgent = { timeoutMs: 100, [SKIPS_WRITE_WINDOW]: true };
  await run(client.propose({ key: 'lease', value: 1 }, urgent));
  assert.deepEqual([cluster.value(1, 'key 3839'), cluster.value(1, 'key 3840')], [1, undefined]);
  slow.resolve();
  await run(Promise.all(writes));
});
