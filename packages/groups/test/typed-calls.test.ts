/** Rejections of queries, misplaced options and idempotency keys, through hosts and a client. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, httpStatus, reject } from 'zlayer-consensus/app';
import { TestHosts } from './support/test-hosts.ts';

const { command, query, define } = appBuilder(() => ({ sold: 0 }));
const REASON = { code: 'SOLD_OUT', status: 410, since: new Date(5) };
const shop = define({
  commands: { sell: command({ run: (state, _input: unknown) => ++state.sold }) },
  queries: {
    left: query({ run: ({ sold }) => (sold < 2 ? 2 - sold : reject(REASON)) }),
    large: query({ run: (_state, id: number) => reject({ code: 'LARGE', id, text: 'x'.repeat(60_000) }) }),
  },
});

/** Returns the group as each host and a client see it. One of the hosts has no replica. */
async function start(kind = shop) {
  const hosts = await TestHosts.start({ kinds: { shop: kind }, hostCount: 4, hibernateAfterMs: 2000 });
  const remote = hosts.connect().client.group('shop', 'a');
  return { hosts, remote, groups: [...hosts.running.map((host) => host.group('shop', 'a')), remote] };
}

test('the rejection of a query fails calls and watches, on hosts with and without a replica and on a client', async () => {
  const { hosts, remote, groups } = await start();
  await hosts.run(remote.commands.sell(null));
  const watches = groups.map(({ queries }) => queries.left.watch()[Symbol.asyncIterator]());
  await hosts.run(Promise.all(watches.map((results) => results.next())));
  await hosts.run(remote.commands.sell(null));
  const calls = [...watches.map((results) => results.next()), ...groups.map(({ queries }) => queries.left())];
  for (const error of await hosts.run(Promise.all(calls.map((call) => call.catch((thrown: unknown) => thrown))))) {
    assert.deepEqual([Object(error).rejection, httpStatus(error)], [REASON, 410]);
  }
});

test('a client receives more rejections of watches than fit in one response', async () => {
  const { hosts, remote } = await start();
  await hosts.run(remote.commands.sell(null));
  const ids = [...Array(60).keys()];
  const firsts = ids.map((id) => remote.queries.large.watch(id)[Symbol.asyncIterator]().next());
  assert.deepEqual(
    await hosts.run(Promise.all(firsts.map((first) => first.catch((error) => error.rejection.id)))),
    ids,
  );
});

test('options in the place of the input are refused, unless a second argument follows', async () => {
  const { hosts, groups } = await start();
  const input = { idempotencyKey: 'a' };
  for (const [position, { commands }] of groups.entries()) {
    await assert.rejects(hosts.run(commands.sell(input)), { code: 'INVALID_REQUEST', message: /sell\(undefined, / });
    assert.equal((await hosts.run(commands.sell(input, {}))).value, position + 1);
  }
});

test('a leap of the clocks while a group hibernates expires no young key', async () => {
  const { hosts, remote } = await start();
  const sell = async (idempotencyKey: string) =>
    (await hosts.run(remote.commands.sell(null, { idempotencyKey }))).value;
  await sell('a');
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  for (const id of hosts.ids) {
    hosts.setClockOffset(id, 2 * 86_400_000);
  }
  assert.deepEqual([await sell('b'), await sell('a')], [2, 1]);
});

test('a group whose keys fill their room refuses new ones, answers retries, and recovers across hibernations', async () => {
  const limited = define({ commands: { sell: command({ run: (state) => ++state.sold }) }, keyRetentionMs: 60_000 });
  const memory = { heapLimitBytes: 8 * 1000 };
  const kind: typeof limited = { ...limited, instantiate: (host) => limited.instantiate({ ...host, ...memory }) };
  const hosts = await TestHosts.start({ kinds: { shop: kind }, hostCount: 4, hibernateAfterMs: 2000 });
  const remote = hosts.connect().client.group('shop', 'a');
  const sell = (idempotencyKey: string, { commands } = remote) =>
    hosts.run(
      commands.sell(undefined, { idempotencyKey }).then(
        ({ value }) => value,
        ({ limit }) => limit,
      ),
    );
  assert.deepEqual([await sell('a'), await sell('b'), await sell('c'), await sell('d')], [1, 2, 3, 4]);
  for (const group of [remote, ...hosts.running.map((host) => host.group('shop', 'a'))]) {
    assert.deepEqual([await sell('e', group), await sell('a', group)], ['maxKeys', 1]);
  }
  const outcomes: unknown[] = [];
  for (let round = 0; round < 3; round += 1) {
    await hosts.advance(25_000);
    outcomes.push(await sell('e'));
  }
  assert.deepEqual(outcomes, ['maxKeys', 'maxKeys', 5]);
});

test('the keys of a group stay well below its maxBytes, and its hosts warn before they refuse a key', async () => {
  const hosts = await TestHosts.start({ kinds: { shop: { ...shop, maxBytes: 16_384 } } });
  const { commands } = hosts.host(1).group('shop', 'a');
  const warnings = () => hosts.running.flatMap(({ node }) => node.health().reasons);
  const sell = async (keys: string): Promise<void> => {
    for (const idempotencyKey of keys) {
      await hosts.run(commands.sell(null, { idempotencyKey }));
    }
  };
  await hosts.until(() => warnings().length === 0, 'readiness');
  await sell('abcdefghijkl');
  await hosts.until(() => warnings().length === 3, 'the warnings');
  assert.match(warnings()[0]?.message ?? '', /in group shop\/"a".*keyRetentionMs.*maxKeys/);
  assert.ok(hosts.running.every(({ node }) => node.health().ready));
  await assert.rejects(sell('mnopq'), { code: 'BUSY', limit: 'maxKeys' });
  await hosts.run(commands.sell(null));
  await hosts.until(() => warnings().length === 0, 'the end of the warnings at hibernation');
});
