/** Tests of `TestCluster.upgrade`. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from '../../src/index.ts';

interface Bank {
  cents: number;
  refunds?: number;
}

/** `feeOf` is the part that releases change. */
const bank = (feeOf: (cents: number, version: number) => number, shows = (cents: number): unknown => cents) => ({
  initialState: (): Bank => ({ cents: 1000 }),
  apply(state: Bank, cents: number, { version }: { version: number }) {
    assert.ok(cents > 0, `the fee would be ${feeOf(cents, 2)}`);
    state.cents -= cents + feeOf(cents, version);
    return shows(state.cents);
  },
});

async function startBank(nodes = 1) {
  const cluster = await startTestCluster({ ...bank(() => 1), nodes });
  await cluster.run(cluster.node(1).propose(9));
  await assert.rejects(cluster.run(cluster.node(1).propose(0)));
  return cluster;
}

describe('upgrade', () => {
  const versions = { min: 1, max: 2 };
  const migrations = { 2: (state: Bank) => void Object.assign(state, { refunds: 0 }) };

  test('lets each upgraded node lead, then activates the new version, and calls the function once more', async () => {
    const cluster = await startBank(3);
    const leaders: unknown[] = [];
    let lastVersion = 0;
    const next = { ...bank((_cents, version) => (version < 2 ? 1 : 5)), versions, migrations };
    await cluster.upgrade(next, async (node) => {
      leaders.push(node.leaderId());
      lastVersion = node.requestVersion();
      await (node.nodeId < 3 && cluster.run(node.propose(9)));
    });
    await cluster.run(cluster.node(1).propose(5));
    assert.deepEqual(
      [leaders, lastVersion, await cluster.agreedState()],
      [[1, 2, 3, 3], 2, { cents: 960, refunds: 0 }],
    );
    await cluster.upgrade({ ...next, versions: { min: 2, max: 2 } });
  });

  test('fails for another outcome or state, even if a snapshot covers the request', async () => {
    const releases = [
      [bank(() => 5), /does not reproduce.*\+ +cents: 986/s],
      [
        bank(
          () => 1,
          () => assert.fail(),
        ),
        /entry \d+, 9: the new release threw, but node 1 returned a value/,
      ],
      [{ ...bank(() => 1), initialState: (): Bank => ({ cents: 1000, refunds: 0 }) }, /\+ +refunds: 0/],
    ] as const;
    for (const [release, message] of releases) {
      const cluster = await startBank();
      await cluster.run(cluster.node(1).raft.trigger().snapshot());
      await assert.rejects(cluster.upgrade(release), message);
    }
  });

  test('fails for a difference that only a request during the upgrade shows', async () => {
    const cluster = await startBank(3);
    const next = bank((cents) => (cents > 100 ? 0 : 1));
    const upgrade = cluster.upgrade(next, (node) => cluster.run(node.propose(200)));
    await assert.rejects(upgrade, /the upgrade failed.*differ|different states/s);
  });

  test('fails for a response that differs between the nodes of one release', async () => {
    let count = 0;
    const next = bank(
      () => 1,
      () => ++count,
    );
    const cluster = await startBank(3);
    const upgrade = cluster.upgrade(next, (node) => cluster.run(node.propose(1)));
    await assert.rejects(upgrade, /node \d and node \d have different results for entry \d+, 1:/);
  });

  test('checks what the function does after the activation', async () => {
    let count = 0;
    const next = {
      ...bank(
        (_cents, version) => (version < 2 ? 1 : ++count),
        () => null,
      ),
      versions,
    };
    const cluster = await startBank(3);
    let callCount = 0;
    const upgrade = cluster.upgrade(next, (node) => ++callCount === 4 && cluster.run(node.propose(1)));
    await assert.rejects(upgrade, /differ/);
  });

  test('fails for a migration that throws, or whose version is already active', async () => {
    const broken = { ...bank(() => 1), versions, migrations: { 2: () => assert.fail('a bug') } };
    await assert.rejects((await startBank()).upgrade(broken), /the migration to version 2 failed/);
    const cluster = await (await startBank()).upgrade({ ...bank(() => 1), versions });
    await assert.rejects(cluster.upgrade({ ...bank(() => 1), versions, migrations }), /does not reproduce/);
  });

  test('fails for a renamed effect, and for another timer', async () => {
    const { command, effect, define } = appBuilder(() => ({}));
    const release = (name: string, afterMs: number) => {
      const mail = effect({ run: () => undefined });
      const ring = command({ run: () => undefined });
      const place = command({
        run(_state, _input, { emit, schedule }) {
          schedule('key', ring, undefined, { afterMs });
          emit(mail, undefined);
        },
      });
      return { app: define({ commands: { place, ring }, effects: { [name]: mail } }) };
    };
    for (const [next, message] of [
      [release('sendMail', 60_000), /an outcome of 'mail'/],
      [release('mail', 70_000), /their checksums differ/],
    ] as const) {
      const cluster = await startTestCluster({ ...release('mail', 60_000), nodes: 1 });
      await cluster.run(cluster.node(1).commands.place());
      await cluster.upgrade(release('mail', 60_000));
      await assert.rejects(cluster.upgrade(next), message);
    }
  });
});
