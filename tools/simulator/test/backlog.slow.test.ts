/** Callers that retry, and followers that catch up, with the HTTP transport on links of a fixed rate in virtual time. */
import assert from 'node:assert/strict';
import { describe, mock, test } from 'node:test';
import { MemStateMachine } from '../../../packages/consensus/src/adapters/storage/memory/mem-state-machine.ts';
import { BusyError, ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { withTuning } from '../../../packages/consensus/src/base/tuning.ts';
import { ConsensusClient } from '../../../packages/consensus/src/client/consensus-client.ts';
import { ConsensusNodeBuilder } from '../../../packages/consensus/src/node/consensus-node-builder.ts';
import { SILENT } from '../../../packages/consensus/test/support/cluster.ts';
import { memoryKind } from '../../../packages/groups/src/index.ts';
import { TestHosts } from '../../../packages/groups/test/support/test-hosts.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { SimTransport } from '../../../packages/testing/src/simulated/network/sim-transport.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import { drawPlan } from '../progress/progress-plan.ts';
import { StreamNetwork, StreamTransport } from '../progress/stream-network.ts';

const IDS = [1, 2, 3];
const LONG = { timeoutMs: 60_000 };
const BYTES_PER_MS = drawPlan(new SeededRandom(1)).bytesPerMs;
const sink = memoryKind({ initialState: () => ({}), apply: (_state, _request: string) => null, query: () => null });

type Time = Awaited<ReturnType<typeof startHosts>>['time'];

/** Returns a request whose transfer takes this long. Requests of `n` ms use `n` % of a link at ten per second. */
function requestFor(transferMs: number): string {
  return 'x'.repeat(transferMs * BYTES_PER_MS);
}

function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'ok',
    (error: unknown) => (ConsensusError.is(error) ? error.code : String(error)),
  );
}

/** Makes a call in each interval, up to three times. Returns a function that counts the outcomes of the next `ms`. */
function startLoad(
  time: Time,
  call: () => Promise<unknown>,
  intervalMs: number = 100,
): (ms: number) => Promise<Record<string, number>> {
  let counts: Record<string, number> = {};
  const run = async (): Promise<void> => {
    time.network.timeline.after(intervalMs, () => void run());
    for (let count = 0, outcome = 'INDETERMINATE'; count < 3 && outcome === 'INDETERMINATE'; count += 1) {
      outcome = await outcomeOf(call());
      counts[outcome] = (counts[outcome] ?? 0) + 1;
    }
  };
  void run();
  return async (ms) => {
    await time.advance(ms);
    const counted = counts;
    counts = {};
    return counted;
  };
}

/** Waits until all calls of five seconds succeed. */
async function assertRecovers(count: ReturnType<typeof startLoad>, withinMs: number = 45_000): Promise<void> {
  assert.ok('INDETERMINATE' in (await count(15_000)), 'the fault must make calls time out');
  for (let passedMs = 15_000; ; passedMs += 5000) {
    const { ok = 0, ...failures } = await count(5000);
    if (ok >= 49 && Object.keys(failures).length === 0) {
      return;
    }
    assert.ok(passedMs < withinMs, `calls still fail: ${JSON.stringify(failures)}`);
  }
}

function abortAfter(time: Time, ms: number): AbortSignal {
  const controller = new AbortController();
  time.network.timeline.after(ms, () => controller.abort());
  return controller.signal;
}

async function startHosts(hostCount: number, megabits: number = 8) {
  const plan = { ...drawPlan(new SeededRandom(1), megabits), latencyMaxMs: 17 };
  const links = new StreamNetwork(plan, new SeededRandom(1));
  const time = await TestHosts.start({
    kinds: { sink },
    hostCount,
    makeTransport: (deps) => new StreamTransport(deps, links),
  });
  return { links, time };
}

/** Starts three nodes. A request that is a number blocks each node's event loop for that many milliseconds. */
async function startNodes({ megabits = 8, stateTransferMs = 0 } = {}) {
  const { links, time } = await startHosts(0, megabits);
  const { network } = time;
  const spawn = (id: number) => {
    const onSettled = (): void => time.time.checkWaits();
    const process = new SimProcess({ timeline: network.timeline, onSettled, startMs: 0, rate: 1, wallOffsetMs: 0 });
    const ports = { clock: process, timers: process, random: new SeededRandom(`${id}-${time.nowMs}`) };
    return { process, ports, deps: { network, process, nodeId: id, addr: addressOf(id), maxInFlight: 1000 } };
  };
  const start = async (id: number, disk = time.newDisk()) => {
    const { process, ports, deps } = spawn(id);
    const transport = new StreamTransport(deps, links);
    const state = new MemStateMachine({
      initialState: () => ({ rows: Array.from({ length: stateTransferMs / 100 }, () => requestFor(100)) }),
      apply: (_state, request: string | number) => void process.spend(typeof request === 'number' ? request : 0),
      clock: process,
      timers: process,
    });
    const node = await new ConsensusNodeBuilder<string | number, undefined>(id, addressOf(id))
      .withConfig(withTuning(links.plan.config))
      .withPorts(ports)
      .withLogger(SILENT)
      .buildWith(disk.openStores(process), state, transport);
    await node.bootstrapIfNeeded({ peers: IDS.map((each) => addressOf(each)) });
    const kill = (): void => {
      process.kill();
      transport.crash();
      disk.crash();
    };
    return { id, node, state, disk, kill };
  };
  const members = await time.run(Promise.all(IDS.map((id) => start(id))));
  await time.advance(6000);
  const leader = members.find(({ node }) => node.isLeader());
  const [follower, other] = members.filter((member) => member !== leader);
  assert.ok(leader !== undefined && follower !== undefined && other !== undefined);
  const restart = async (member: typeof leader): Promise<void> =>
    void Object.assign(member, await time.run(start(member.id, member.disk)));
  const connect = (): ConsensusClient<string, undefined> => {
    const { ports, deps } = spawn(99);
    return new ConsensusClient({ ...ports, endpoints: [addressOf(leader.id)], network: new SimTransport(deps) });
  };
  return { time, links, leader, follower, other, restart, connect };
}

describe('callers that retry recover from one request whose transfer takes 8 s', () => {
  const [SMALL, LARGE] = [requestFor(40), requestFor(8000)];

  for (const [caller, timeoutMs, company] of [
    ['leader', 450, 'alone'],
    ['leader', 2000, 'alone'],
    ['leader', 2000, 'beside a caller with a long timeout'],
    ['follower', 450, 'alone'],
    ['follower', 2000, 'beside a caller with a long timeout'],
  ] as const) {
    test(`on the ${caller}, with timeouts of ${timeoutMs} ms, ${company}`, async () => {
      const { time, [caller]: member } = await startNodes();
      const count = startLoad(time, () => member.node.propose(SMALL, { timeoutMs }));
      if (company !== 'alone') {
        startLoad(time, () => member.node.propose('', LONG));
      }
      await count(4000);
      await time.run(member.node.propose(LARGE, LONG));
      await assertRecovers(count);
    });
  }

  test('through a remote client', async () => {
    const { time, leader, connect } = await startNodes();
    const client = connect();
    const count = startLoad(time, () => client.propose(SMALL, { timeoutMs: 2000 }));
    await count(4000);
    await time.run(leader.node.propose(LARGE, LONG));
    await assertRecovers(count);
  });

  test('if they abort after 2 s, once the backlog reaches their timeout', async () => {
    const { time, leader } = await startNodes();
    const count = startLoad(time, () => leader.node.propose(SMALL, { signal: abortAfter(time, 2000) }));
    await count(4000);
    await time.run(leader.node.propose(LARGE, LONG));
    await assertRecovers(count, 90_000);
  });

  for (const id of [1, 2]) {
    test(`in a group, on host ${id}`, async () => {
      const { time } = await startHosts(3);
      const group = time.host(id).group('sink', 'a');
      await time.run(group.propose(''));
      const count = startLoad(time, () => group.propose(SMALL, { timeoutMs: 2000 }));
      await count(4000);
      await time.run(group.propose(LARGE, LONG));
      await assertRecovers(count);
    });
  }
});

test('writes at 90 % of the links recover after a lagging follower has become necessary', async () => {
  const { time, leader, follower, other, restart } = await startNodes();
  const count = startLoad(time, () => leader.node.propose(requestFor(90)));
  follower.kill();
  await count(15_000);
  await restart(follower);
  await count(2000);
  other.kill();
  await assertRecovers(count, 60_000);
});

test('callers that retry on a lagging follower let it catch up', async () => {
  const { time, leader, follower, restart } = await startNodes();
  startLoad(time, () => leader.node.propose(requestFor(50)));
  follower.kill();
  await time.advance(15_000);
  await restart(follower);
  await assertRecovers(startLoad(time, () => follower.node.propose(requestFor(16), { timeoutMs: 2000 })));
});

test('a leader that is cut off during a backlog answers NOT_LEADER', async () => {
  const { time, links, leader } = await startNodes();
  const write = () => leader.node.propose(requestFor(40), { timeoutMs: 2000 });
  const count = startLoad(time, write);
  await time.run(leader.node.propose(requestFor(8000), LONG));
  assert.ok('BUSY' in (await count(6000)));
  for (const id of IDS) {
    links.wire(leader.id, id).bytesPerMs = 0;
    links.wire(id, leader.id).bytesPerMs = 0;
  }
  await time.until(() => !leader.node.raft.runtime.group.core.isLeader, 'the leader to step down');
  assert.equal(await time.run(outcomeOf(write())), 'NOT_LEADER');
});

describe('no caller gets BUSY for a backlog', () => {
  type Cluster = Awaited<ReturnType<typeof startNodes>>;

  async function stopFor(ms: number, { time, restart }: Cluster, ...members: Cluster['leader'][]): Promise<void> {
    for (const { kill } of members) {
      kill();
    }
    await time.advance(ms);
    for (const member of members) {
      await restart(member);
    }
  }

  const stalls: Record<string, (cluster: Cluster) => Promise<unknown>> = {
    'a long transfer': ({ time, leader }) => time.run(leader.node.propose(requestFor(4000), LONG)),
    'a series of requests that take long to apply': async ({ time, leader }) => {
      for (let count = 0; count < 3; count += 1) {
        await time.run(leader.node.propose(1200, LONG));
      }
    },
    'a restart of the leader': (cluster) => stopFor(2000, cluster, cluster.leader),
    'a restart of a majority': (cluster) => stopFor(1500, cluster, cluster.leader, cluster.other),
    'a restart of a follower': (cluster) => stopFor(20_000, cluster, cluster.follower),
    'the installation of a snapshot': async (cluster) => {
      cluster.follower.kill();
      await cluster.time.advance(5000);
      await cluster.time.run(Promise.all(Array.from({ length: 1000 }, () => cluster.leader.node.propose(''))));
      await cluster.time.run(cluster.leader.node.raft.trigger().snapshot());
      await cluster.restart(cluster.follower);
      const restore = mock.method(cluster.follower.state, 'restore');
      await cluster.time.until(() => restore.mock.callCount() > 0, 'a snapshot');
    },
  };
  for (const [name, stall] of Object.entries(stalls)) {
    test(`because of ${name}`, async () => {
      const cluster = await startNodes({ stateTransferMs: 5000 });
      const { time, leader, follower, other } = cluster;
      const limits = new Set<string>();
      const note = (error: unknown): unknown => error instanceof BusyError && limits.add(error.limit);
      for (const member of [leader, follower, other]) {
        startLoad(time, () => member.node.propose(requestFor(5), { timeoutMs: 1000 }).catch(note));
      }
      await time.advance(2000);
      await stall(cluster);
      await time.advance(8000);
      assert.ok(!limits.has('delayed-entries'));
      await time.run(follower.node.propose('', { timeoutMs: 1000 }));
    });
  }

  test('once a large request has reached the leader through the same follower', async () => {
    const { time, leader, follower } = await startNodes();
    startLoad(time, () => leader.node.propose(''));
    const count = startLoad(time, () => follower.node.propose('', { timeoutMs: 1000 }));
    await count(1000);
    const large = follower.node.propose(requestFor(2200), LONG);
    // The request is transferred twice, so no call of this period can succeed.
    assert.ok('INDETERMINATE' in (await count(3400)));
    assert.ok(!('BUSY' in (await count(4000))));
    await time.run(large);
  });

  test('if commits take 700 ms, its timeout is 1 s, and another caller aborts after 510 ms', async () => {
    const { time, links, leader } = await startNodes();
    for (const id of IDS) {
      Object.assign(links.wire(leader.id, id), { latencyMs: 350 });
      Object.assign(links.wire(id, leader.id), { latencyMs: 350 });
    }
    const count = startLoad(time, () => leader.node.propose('', { signal: abortAfter(time, 510) }));
    assert.ok('INDETERMINATE' in (await count(5000)));
    await time.run(leader.node.propose('', { timeoutMs: 1000 }));
  });
});

for (const [percent, limitMs] of [
  [70, 150_000],
  [85, 300_000],
] as const) {
  test(`one snapshot of 300 MB lets a follower catch up beside writes at ${percent} % of 100 Mbit/s`, async () => {
    const { time, leader, follower, restart } = await startNodes({ megabits: 100, stateTransferMs: 24_000 });
    follower.kill();
    startLoad(time, () => leader.node.propose(requestFor(5 * percent)), 500);
    await time.advance(60_000);
    await restart(follower);
    const restore = mock.method(follower.state, 'restore');
    const appliedOn = ({ node }: typeof leader): number => node.metrics().lastApplied.index;
    for (const endMs = time.nowMs + limitMs; appliedOn(leader) - appliedOn(follower) > 5; await time.advance(1000)) {
      assert.ok(time.nowMs < endMs, 'the follower still lags');
    }
    assert.equal(restore.mock.callCount(), 1);
  });
}
