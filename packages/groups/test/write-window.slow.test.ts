/** A `GroupClient` bounds its writes, without letting one group hold up the others. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BusyError } from 'zlayer-consensus';
import { AdmissionControl } from '../../consensus/src/engine/calls/admission.ts';
import { Callers, withSlowLink } from '../../consensus/test/support/slow-link.ts';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

const kinds = { list };

test('writes to many groups recover from a burst on a slow link', async () => {
  const hosts = await TestHosts.start({ kinds, hostCount: 1 });
  const { client, process } = hosts.connect([1], (transport, time) => withSlowLink(transport, time, 50));
  let count = 0;
  const write = () => client.group('list', `key ${count++ % 20}`).propose('x'.repeat(900), { timeoutMs: 2000 });
  const callers = new Callers(process, write);
  await hosts.run(callers.offer(10, 3));
  await hosts.run(callers.offer(120, 4));
  await hosts.run(callers.offer(30, 20));
  assert.ok((await hosts.run(callers.offer(30, 5))) >= 29);
});

test('writes to a group without a quorum do not delay those to another group', async () => {
  const hosts = await TestHosts.start({ kinds, hostCount: 5 });
  const { client } = hosts.connect([1]);
  const groups = Array.from({ length: 12 }, (_, index) => client.group('list', `key ${index}`));
  await hosts.run(Promise.all(groups.map((group) => group.propose('a'))));
  hosts.isolate(4, 5);
  const isServed = await hosts.run(
    Promise.all(groups.map((group) => group.propose('b', { timeoutMs: 8000 }).then(Boolean, () => false))),
  );
  const [stuck, healthy] = [groups[isServed.indexOf(false)], groups[isServed.indexOf(true)]];
  assert.ok(stuck && healthy);
  for (let round = 0; round < 2; round += 1) {
    const writes = Array.from({ length: 600 }, () => stuck.propose('c', { timeoutMs: 3000 }));
    const outcomes = Promise.allSettled(writes);
    await hosts.advance(1);
    assert.equal(await hosts.run(healthy.propose('c', { timeoutMs: 1000 })), 3 + round);
    await hosts.run(outcomes);
  }
});

test('a BUSY of one group holds back only the writes to that group', async (t) => {
  const hosts = await TestHosts.start({ kinds, hostCount: 1 });
  const { client } = hosts.connect([1]);
  const [busy, other] = [client.group('list', 'a'), client.group('list', 'b')];
  await hosts.run(Promise.all([busy.propose('x'), other.propose('x')]));
  const refuse = (): never => {
    throw new BusyError('maxQueueDelayMs', 'overloaded', 1000);
  };
  t.mock.method(AdmissionControl.prototype, 'enter', refuse, { times: 1 });
  const done: string[] = [];
  const refused = busy.propose('x').then(() => done.push('refused'));
  await hosts.advance(100);
  await hosts.run(
    Promise.all([
      refused,
      busy.propose('x').then(() => done.push('held')),
      other.propose('x').then(() => done.push('other')),
    ]),
  );
  assert.deepEqual(done, ['other', 'refused', 'held']);
});
