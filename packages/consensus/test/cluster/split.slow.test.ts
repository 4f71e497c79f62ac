/** If no majority agrees on the state, only the leader's version answers. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { sleep } from '../../src/base/retry.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { Bank } from '../support/bank.ts';
import { addressOf } from '../support/cluster.ts';
import { portsOn } from '../support/fake-ports.ts';

/** Resolves with the balance that each node returns, or `null` if it returns none. */
function answers(bank: Bank, ids = bank.ids): Promise<(number | null)[]> {
  const read = (id: number): Promise<number> => bank.node(id).read(({ balance }) => balance, { consistency: 'stale' });
  return bank.run(Promise.all(ids.map((id) => read(id).catch(() => null))));
}

async function afterPayment(t: TestContext, fees: readonly number[]): Promise<Bank> {
  const bank = await new Bank(t).form(fees);
  await bank.pay();
  await bank.time.advance(5000);
  return bank;
}

for (const fees of [
  [1, 2],
  [1, 2, 3],
  [1, 1, 2, 2],
  [1, 2, 2, 3, 3],
]) {
  test(`with the fees ${fees.join()}, the leader's side keeps serving, and the others are fenced`, async (t) => {
    const bank = await afterPayment(t, fees);
    await bank.pay();
    await bank.time.advance(1000);
    assert.deepEqual(
      await answers(bank),
      fees.map((fee) => (fee === 1 ? 998 : null)),
    );
    assert.deepEqual(
      bank.ids.map((id) => bank.codes(id)),
      fees.map((fee) => (fee === 1 ? 'STATES_DIFFER' : 'STATE_DIVERGED')),
    );
  });
}

test('the messages name the commands for both choices', async (t) => {
  const bank = await afterPayment(t, [1, 2, 3]);
  const messageOf = (id: number): string => bank.node(id).health().reasons[0]?.message ?? '';
  assert.match(messageOf(1), /--from 1 --to 2,3.*--from 2 --to 1,3.*--from 3 --to 1,2/);
  assert.match(messageOf(2), /differs from that of node 1\..*--from 1 --to 2.*--from 2 --to 1/);
});

test('the same version serves after all nodes have restarted', async (t) => {
  const bank = await afterPayment(t, [1, 2, 3]);
  for (const id of [1, 2, 3]) {
    await bank.stop(id);
  }
  for (const id of [3, 2, 1]) {
    await bank.start(id, id);
    await bank.time.advance(5000);
  }
  await bank.pay();
  assert.deepEqual(await answers(bank), [998, null, null]);
});

test('a voter that returns completes a majority against the leader', async (t) => {
  const bank = await new Bank(t).form([5, 1, 1]);
  await bank.stop(3);
  await bank.pay();
  await bank.time.advance(120_000);
  await bank.start(3, 1);
  await bank.time.advance(30_000);
  assert.deepEqual(await answers(bank), [null, 999, 999]);
});

for (const leaderId of [1, 2]) {
  test(`a wrong majority is rolled back under load with slow transfers, while node ${leaderId} leads`, async (t) => {
    const bank = await afterPayment(t, [5, 5, 1]);
    const client = new ConsensusClient<string, void>({
      endpoints: bank.ids.map(addressOf),
      clusterName: bank.node(1).raft.runtime.env.config.clusterName,
      network: bank.hub.network('client:1'),
      ...portsOn(bank.time),
    });
    const load = new AbortController();
    let paidCount = 1;
    const paying = (async () => {
      for (; !load.signal.aborted; paidCount += 1) {
        await client.propose('pay', { timeoutMs: 8000 });
        await sleep(bank.time, 200);
      }
    })();
    const restart = async (id: number): Promise<void> => {
      await bank.run(bank.node(id).shutdown());
      await bank.time.advance(10_000);
      let restoreMs = 0;
      await bank.start(id, 1, (machine) => ({
        restore: (...snapshot) => sleep(bank.time, restoreMs).then(() => machine.restore(...snapshot)),
      }));
      restoreMs = 20_000;
    };
    await restart(1);
    await bank.run(
      bank
        .node(2)
        .transferLeadership(leaderId)
        .catch(() => undefined),
    );
    await bank.time.advance(8000);
    await bank.run(bank.node(3).replaceState({ from: 3, to: [1] }));
    await bank.expect(2, 'STATE_DIVERGED');
    await bank.expect(1, '');
    await bank.expect(3, '');
    await restart(2);
    await bank.run(bank.node(3).replaceState({ from: 3, to: [2] }));
    load.abort();
    await bank.run(paying);
    await bank.run(client.close());
    assert.deepEqual(await bank.balances(), Array(3).fill(1000 - paidCount));
  });
}

test('a learner that differs from a sole voter is fenced', async (t) => {
  const bank = await new Bank(t).form([1]);
  await bank.start(2, 5);
  await bank.run(bank.node(1).addLearner(2, addressOf(2)));
  await bank.pay();
  await bank.expect(2, 'STATE_DIVERGED');
  assert.deepEqual(await answers(bank), [999, null]);
});

test('an operator can choose a fenced state after the serving node is lost', async (t) => {
  const bank = await afterPayment(t, [1, 2, 3]);
  await bank.deploy(3, 2);
  await bank.stop(1);
  await bank.run(bank.node(2).replaceState({ from: 2, to: [3] }));
  await bank.pay(2);
  await bank.start(1, 2);
  await bank.time.advance(30_000);
  assert.deepEqual(await answers(bank), [null, 996, 996]);
});

test('whenever the leader stops, exactly one version serves once it is back', async (t) => {
  for (let delayMs = 1000; delayMs <= 3000; delayMs += 500) {
    const bank = await new Bank(t).form([1, 2, 3]);
    await bank.pay();
    await bank.time.advance(delayMs);
    await bank.stop(1);
    await bank.time.advance(4000);
    await bank.start(1, 1);
    await bank.time.advance(25_000);
    const serving = (await answers(bank)).filter((balance) => balance !== null);
    assert.equal(serving.length, 1, `after ${delayMs} ms`);
  }
});

test('a comparison that arrives after the term of its leader fences nobody', async (t) => {
  const bank = await new Bank(t).form([1, 1, 1]);
  const { coordinator } = bank.node(1).raft.runtime;
  const handleReport = coordinator.handleReport.bind(coordinator);
  const newTerm = Promise.withResolvers<void>();
  let isHeld = false;
  t.mock.method(coordinator, 'handleReport', async (...[from, report]: Parameters<typeof handleReport>) => {
    const response = await handleReport(from, report);
    const checksum = report.checksums.at(-1);
    if (from !== 2 || checksum === undefined) {
      return response;
    }
    isHeld = true;
    await newTerm.promise;
    return { ...response, majority: { ...checksum, value: 'another' } };
  });
  await bank.pay();
  await bank.time.until(() => isHeld);
  await bank.run(bank.node(1).transferLeadership(3));
  await bank.time.until(() => bank.node(2).metrics().currentLeader === 3);
  newTerm.resolve();
  await bank.time.advance(1000);
  assert.deepEqual(await answers(bank), [999, 999, 999]);
});
