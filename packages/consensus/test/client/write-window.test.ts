/** A client bounds the writes that it has in flight. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Deadline } from '../../src/base/deadline.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { type WriteSlot, WriteWindow } from '../../src/client/write-window.ts';
import { addressOf, type KvRequest, type KvResponse } from '../support/cluster.ts';
import { portsOn } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';
import { Callers, withSlowLink } from '../support/slow-link.ts';
import { startVirtualCluster } from './virtual-cluster.ts';

const BUSY = { code: 'BUSY', limit: 'requests' };
const LARGE = 'x'.repeat(10_000);

describe('the window', () => {
  function create(sendMarker: (() => Promise<unknown>) | null = null) {
    const clock = new FakeTime();
    const window = new WriteWindow({ clock, sendMarker, lastError: () => null });
    const deadline = (): Deadline => new Deadline(clock, {}, 1000);
    const fill = (): WriteSlot[] => {
      const slots: WriteSlot[] = [];
      for (let slot = window.tryEnter(deadline()); slot !== null; slot = window.tryEnter(deadline())) {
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
    return { clock, fill, wait, leave, admitted };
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

  test('holds at most 64 MiB of waiting writes', async () => {
    const { fill, wait, leave } = create();
    const slots = fill();
    const waitLarge = () => wait('large', undefined, 30 * 2 ** 20);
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

test('a burst of 4,000 writes succeeds on a healthy cluster, in call order', async (t) => {
  const { cluster, client, run } = await startVirtualCluster(t);
  await run(Promise.all(Array.from({ length: 4000 }, (_, value) => client.propose({ key: 'a', value }))));
  assert.equal(cluster.value(1, 'a'), 3999);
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
