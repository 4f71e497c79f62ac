/** The metrics of commands, watches and idempotency keys, in the status, for Prometheus and for OpenTelemetry. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type AppHost, appBuilder, reject } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { clusterStatus } from '../../src/node/service/cluster-status.ts';
import { prometheusText } from '../../src/operations/prometheus-text.ts';
import { untyped } from '../app/support.ts';
import { openTelemetryOf } from './open-telemetry-reader.ts';

const { command, query, define } = appBuilder(() => ({ sold: 0 }));
const NO_CALLS = { ok: 0, rejected: 0, failed: 0, repeated: 0 };

const usageOf = (node: object) => clusterStatus(untyped(node).raft).usage ?? assert.fail();
const commandOf = (node: object, name: string) => usageOf(node).commands.find((each) => each.name === name);

/** Each run of `sell` and `scan` advances the clock of the state machines by the input, in ms. */
async function start(nodes: number) {
  let blockedMs = 0;
  const run = (shop: { sold: number }, durationMs: number) => {
    blockedMs += Math.abs(durationMs);
    if (durationMs === 0) {
      throw new Error('no time');
    }
    return durationMs < 0 ? reject({ code: 'NEGATIVE' }) : ++shop.sold;
  };
  const expire = command({ run: () => undefined });
  const reserve = command({
    run: (_shop, key: string, { schedule }) => schedule(key, expire, undefined, { afterMs: 100 }),
  });
  const app = define({
    commands: { sell: command({ run }), scan: command({ run, rollsBack: false }), reserve },
    internalCommands: { expire },
    queries: { sold: query({ run: ({ sold }) => sold }) },
  });
  const instantiate = ({ clock, timers }: AppHost = {}) => {
    assert.ok(clock);
    const blocked = Object.assign(Object.create(clock), { nowMs: () => clock.nowMs() + blockedMs });
    return app.instantiate({ clock: blocked, timers });
  };
  const cluster = await startTestCluster({ app: { instantiate }, nodes });
  return { cluster, node: cluster.node(1) };
}

for (const name of ['sell', 'scan'] as const) {
  test(`every node counts the calls of '${name}' by outcome, and the time in them`, async () => {
    const { cluster, node } = await start(3);
    const call = node.commands[name];
    await cluster.run(Promise.allSettled([call(3), call(-40), call(0), call(7, { idempotencyKey: 'a' })]));
    await cluster.run(call(7, { idempotencyKey: 'a' }));
    await cluster.advance(1000);
    const calls = { ok: 2, rejected: 1, failed: 1, repeated: 1 };
    for (const id of [1, 2, 3]) {
      const { totalMs = 0, maxMs = 0, ...others } = commandOf(cluster.node(id), name) ?? {};
      assert.deepEqual(
        [others, Math.round(totalMs), Math.round(maxMs)],
        [{ name, kind: null, calls, refusedCount: 0 }, 50, 40],
      );
      assert.equal(usageOf(cluster.node(id)).keyCount, 1);
    }
  });
}

test('the time of a very short command without rollback is estimated, and exact once it has become slow', async () => {
  const { cluster, node } = await start(1);
  const scan = (count: number, durationMs: number) =>
    cluster.run(Promise.all(Array.from({ length: count }, () => node.commands.scan(durationMs))));
  const totalMs = () => commandOf(node, 'scan')?.totalMs.toFixed(3);
  await scan(1006, 0.001);
  assert.deepEqual([commandOf(node, 'scan')?.calls.ok, totalMs()], [1006, '1.000']);
  await scan(1, 0.001);
  assert.equal(totalMs(), '1.007');
  await scan(8, 10);
  assert.equal(totalMs(), '81.007');
});

test('the command of a timer is counted, and the replay after a restart is not', async () => {
  const { cluster, node } = await start(1);
  await cluster.run(node.commands.reserve('a', { idempotencyKey: 'a' }));
  await cluster.advance(5000);
  assert.deepEqual(commandOf(node, 'expire')?.calls, { ...NO_CALLS, ok: 1 });
  await cluster.run(node.shutdown());
  assert.equal(commandOf(node, 'expire')?.calls.ok, 1);
  cluster.crash(1);
  const restarted = await cluster.restart(1);
  await cluster.run(restarted.commands.sell(1));
  assert.deepEqual(
    usageOf(restarted).commands.map(({ name, calls }) => `${name} ${calls.ok}`),
    ['sell 1', 'scan 0', 'reserve 0', 'expire 0'],
  );
  assert.equal(usageOf(restarted).keyCount, 1);
});

test('Prometheus and OpenTelemetry get the same series, to which a caller cannot add', async () => {
  const { cluster, node } = await start(1);
  const read = openTelemetryOf(node);
  await assert.rejects(cluster.run(untyped(node).propose({ command: 'unknown', input: 1 })));
  await cluster.run(node.commands.sell(125, { idempotencyKey: 'secret' }));
  const text = prometheusText(untyped(node).raft);
  assert.doesNotMatch(text, /unknown|secret/);
  assert.match(text, /^zlayer_consensus_command_calls_total{cluster="[^"]+",node="1",command="sell",outcome="ok"} 1$/m);
  assert.match(text, /^zlayer_consensus_command_time_seconds_total{.*command="sell"} 0\.12[45]/m);
  assert.match(text, /^zlayer_consensus_idempotency_keys{.*} 1$/m);
  const calls = await read('command.calls');
  assert.deepEqual([calls.size, text.match(/command_calls_total{/g)?.length, calls.get('sell ok')], [16, 16, 1]);
  assert.equal((await read('command.time')).get('sell')?.toFixed(3), '0.125');
  assert.equal((await read('idempotency_keys')).get(''), 1);
});

test('a node counts its watches until they have ended', async () => {
  const { cluster, node } = await start(1);
  assert.equal(usageOf(node).watchCount, 0);
  const watches = [node.queries.sold.watch(), node.queries.sold.watch(), node.watch(({ sold }) => sold)];
  await cluster.run(Promise.all(watches.map((watch) => watch.next())));
  assert.match(prometheusText(untyped(node).raft), /^zlayer_consensus_watches{.*} 3$/m);
  await cluster.run(Promise.all(watches.map((watch) => watch.return?.())));
  await cluster.advance(20_000);
  assert.equal(usageOf(node).watchCount, 0);
});
