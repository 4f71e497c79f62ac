import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { IndeterminateError, NotLeaderError, type ProposeOptions } from 'zlayer-consensus';
import type { Request, Response } from '../../src/core/requests.ts';
import { grantLease } from '../../src/lease/grant-lease.ts';
import { Lease } from '../../src/lease/lease.ts';
import { LeaseClock, type LeaseNode } from '../../src/lease/lease-clock.ts';
import { Renewals } from '../../src/lease/renewals.ts';
import { HandTime } from '../support/hand-time.ts';
import { homes, Machine } from '../support/machines.ts';

/** Of the state that all nodes share here. */
const LEASE = 7n;
const TTL_MS = 3000;

/** A node that leads when the test says so. */
class FakeNode implements LeaseNode {
  readonly time = new HandTime();
  readonly clock: LeaseClock;
  readonly renewals: Renewals;
  /** Those of all nodes, its own first. */
  readonly #machines: readonly [Machine, ...Machine[]];
  #term = 1;
  #isLeader = false;
  #failure: Error | null = null;
  #isAnswerLost = false;
  #answering: Promise<void> = Promise.resolve();
  #faster: readonly Request[] = [];
  entries = 0;

  constructor(...machines: readonly [Machine, ...Machine[]]) {
    this.#machines = machines;
    const parts = { node: this, state: machines[0].state, clock: this.time, timers: this.time };
    this.clock = new LeaseClock(parts);
    this.renewals = new Renewals({ ...parts, leaseClock: this.clock });
  }

  lead(isLeader: boolean): void {
    this.#isLeader = isLeader;
    this.#term += 1;
  }

  /** Nothing that it is asked for comes to an end. */
  cutOff(failure: Error | null): void {
    this.#failure = failure;
  }

  /** The next request is applied, but who asked is not told. */
  loseAnswer(): void {
    this.#isAnswerLost = true;
  }

  /** Requests are applied, but their answers have to wait. */
  answerAfter(answering: Promise<void>): void {
    this.#answering = answering;
  }

  /** The next request comes after another one, which is on its way already. */
  overtakeWith(request: Request): void {
    this.#faster = [request];
  }

  metrics(): ReturnType<LeaseNode['metrics']> {
    return { stopped: null, state: this.#isLeader ? 'leader' : 'follower', currentTerm: this.#term };
  }

  async ensureLinearizable(): Promise<void> {
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  async propose(request: Request, { forward }: ProposeOptions): Promise<Response> {
    if (this.#failure !== null) {
      throw this.#failure;
    }
    if (forward === false && !this.#isLeader) {
      throw new NotLeaderError(1, null, null);
    }
    this.entries += 1;
    const requests = [...this.#faster, request];
    this.#faster = [];
    const [responses = []] = await Promise.all(this.#machines.map((machine) => machine.apply(...requests)));
    const response = responses.at(-1);
    assert.ok(response !== undefined);
    await this.#answering;
    if (this.#isAnswerLost) {
      this.#isAnswerLost = false;
      throw new IndeterminateError('the answer was lost');
    }
    return response;
  }

  /** Time passes in small steps, and all that comes of each is done before the next. */
  async advance(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 100) {
      this.time.advance(100);
      await settle();
    }
  }
}

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

async function start(t: TestContext): Promise<{
  leader: FakeNode;
  follower: FakeNode;
  isThere(lease?: bigint): boolean;
  leased(): readonly Uint8Array[];
}> {
  const machines = [await Machine.open(homes.memory()), await Machine.open(homes.memory())] as const;
  t.after(() => Promise.all(machines.map((machine) => machine.end())));
  const leader = new FakeNode(machines[0], machines[1]);
  const follower = new FakeNode(machines[1], machines[0]);
  leader.lead(true);
  await leader.propose({ type: 'grant', lease: LEASE, ttlMs: TTL_MS }, {});
  leader.entries = 0;
  const { state } = machines[0];
  return {
    leader,
    follower,
    isThere: (lease = LEASE) => state.lease(lease) !== undefined,
    leased: () => state.leasedKeys(LEASE),
  };
}

const hold = (node: FakeNode): Lease =>
  new Lease(
    LEASE,
    { ttlMs: TTL_MS, askedMs: node.time.nowMs() },
    { clock: node.time, timers: node.time, node, renewals: node.renewals },
  );

describe('a lease', () => {
  test('ends when nobody renews it for its TTL, by the clock of the leader', async (t) => {
    const { leader, follower, isThere } = await start(t);
    await follower.advance(100_000);
    await leader.advance(TTL_MS);
    assert.ok(isThere());
    await leader.advance(1000);
    assert.ok(!isThere());
  });

  test('leaves room for other requests when thousands end with it, and all of them end without another look', async (t) => {
    const { leader, isThere } = await start(t);
    const leases = Array.from({ length: 2000 }, (_, index) => BigInt(100 + index));
    const requests = leases.map((lease) => ({ type: 'grant', lease, ttlMs: TTL_MS }) as const);
    await Promise.all(requests.map((request) => leader.propose(request, {})));
    const answering = Promise.withResolvers<void>();
    leader.answerAfter(answering.promise);
    leader.entries = 0;
    await leader.advance(TTL_MS + 2000);
    assert.equal(leader.entries, 256);
    answering.resolve();
    while (leases.some((lease) => isThere(lease))) {
      await settle();
    }
    assert.equal(leader.entries, leases.length + 1);
  });

  test('tells how long it has left, and which keys end with it', async (t) => {
    const { leader, leased } = await start(t);
    // By then it knows that it leads, and counts from that moment.
    await leader.advance(500);
    await leader.advance(1000);
    assert.equal(leader.clock.leftMs(LEASE), TTL_MS - 1000);
    await leader.propose({ type: 'put', key: Uint8Array.of(97), value: Uint8Array.of(1), lease: LEASE }, {});
    assert.deepEqual(leased(), [Uint8Array.of(97)]);
    await leader.propose({ type: 'renew', leases: [LEASE] }, {});
    assert.equal(leader.clock.leftMs(LEASE), TTL_MS);
    await leader.propose({ type: 'revoke', lease: LEASE }, {});
    assert.equal(leader.clock.leftMs(LEASE), null);
    assert.deepEqual(leased(), []);
  });

  test('has its full TTL again when another node leads, or the same one in another term', async (t) => {
    const { leader, follower, isThere } = await start(t);
    await leader.advance(TTL_MS);
    leader.lead(false);
    follower.lead(true);
    await leader.advance(TTL_MS);
    await follower.advance(TTL_MS);
    assert.ok(isThere());
    follower.lead(true);
    await follower.advance(TTL_MS);
    assert.ok(isThere());
    await follower.advance(1000);
    assert.ok(!isThere());
  });

  test('lives as long as its holder, who needs no entry for that on the leader', async (t) => {
    const { leader, isThere } = await start(t);
    const lease = hold(leader);
    await leader.advance(10 * TTL_MS);
    assert.ok(isThere() && !lease.signal.aborted);
    assert.equal(leader.entries, 0);
    await lease.end();
    assert.ok(!isThere() && lease.signal.aborted);
  });

  test('lives as long as its holder on another node, too', async (t) => {
    const { leader, follower, isThere } = await start(t);
    const lease = hold(follower);
    for (let count = 0; count < 100; count += 1) {
      await Promise.all([follower.advance(300), leader.advance(300)]);
    }
    assert.ok(isThere() && !lease.signal.aborted);
  });

  test('is over for its holder before it can end elsewhere, when nobody answers', async (t) => {
    const { leader, follower, isThere } = await start(t);
    const lease = hold(follower);
    follower.cutOff(new NotLeaderError(2, null, null));
    await Promise.all([follower.advance(TTL_MS - 300), leader.advance(TTL_MS - 300)]);
    assert.ok(isThere());
    assert.equal(lease.signal.reason?.code, 'LEASE_ENDED');
  });

  test('has its holder count from the moment when it asked, however late the answer comes', async (t) => {
    const { follower } = await start(t);
    const { signal } = hold(follower);
    const { promise, resolve } = Promise.withResolvers<void>();
    follower.answerAfter(promise);
    await follower.advance(2500);
    resolve();
    await settle();
    follower.cutOff(new NotLeaderError(2, null, null));
    // It was asked for after a third of the TTL.
    await follower.advance(1100);
    assert.ok(!signal.aborted);
    await follower.advance(200);
    assert.ok(signal.aborted);
  });

  test('is over for a holder that stood still as soon as it asks', async (t) => {
    const { leader, follower, isThere } = await start(t);
    const lease = hold(follower);
    const { signal } = lease;
    await leader.advance(TTL_MS + 1000);
    assert.ok(!isThere());
    follower.time.stall(TTL_MS);
    assert.ok(!signal.aborted);
    assert.ok(lease.signal.aborted && signal.aborted);
  });

  test('is not renewed by a holder that stood still until it was over', async (t) => {
    const { follower } = await start(t);
    const lease = hold(follower);
    follower.time.stall(TTL_MS);
    await follower.advance(TTL_MS);
    assert.ok(lease.signal.aborted);
    assert.equal(follower.entries, 0);
  });

  test('is over for its holder when somebody else has ended it', async (t) => {
    const { leader, follower } = await start(t);
    const lease = hold(follower);
    await leader.propose({ type: 'revoke', lease: LEASE }, {});
    await follower.advance(TTL_MS / 2);
    assert.ok(lease.signal.aborted);
  });

  test('is not renewed without an entry once its end was proposed', async (t) => {
    const { leader, isThere } = await start(t);
    leader.cutOff(new NotLeaderError(1, null, null));
    await leader.advance(TTL_MS + 1000);
    leader.cutOff(null);
    assert.ok(isThere());
    assert.deepEqual(await leader.clock.renew([LEASE], {}), []);
    // An entry begins another period, for which the proposal does not hold.
    await leader.propose({ type: 'renew', leases: [LEASE] }, {});
    assert.deepEqual(await leader.clock.renew([LEASE], {}), [LEASE]);
  });

  test('is not ended by a leader that does not know yet that it was renewed', async (t) => {
    const { leader, isThere } = await start(t);
    leader.overtakeWith({ type: 'renew', leases: [LEASE] });
    await leader.advance(TTL_MS + 1000);
    assert.equal(leader.entries, 1);
    assert.ok(isThere());
    await leader.advance(TTL_MS - 1000);
    assert.ok(isThere());
    await leader.advance(2000);
    assert.ok(!isThere());
  });

  test('is renewed by no node that lost its leadership meanwhile', async (t) => {
    const { leader } = await start(t);
    const renewed = leader.clock.renew([LEASE], {});
    leader.lead(true);
    assert.equal(await renewed, null);
  });

  test('is granted once, also when the first answer is lost, and ended when nobody waits for it', async (t) => {
    const { leader, isThere } = await start(t);
    const { time, renewals } = leader;
    const random = { next: () => 0.5, uniqueId: () => '' };
    const parts = { node: leader, clock: time, timers: time, random, renewals };
    leader.loseAnswer();
    const lease = await grantLease(parts, { ttlMs: TTL_MS }, {});
    assert.ok(isThere(lease.id));
    await assert.rejects(grantLease(parts, { ttlMs: TTL_MS }, {}), { code: 'LEASE_EXISTS' });
    await lease.end();
    leader.loseAnswer();
    await assert.rejects(grantLease(parts, { ttlMs: TTL_MS }, { signal: AbortSignal.abort() }), {
      code: 'INDETERMINATE',
    });
    await settle();
    assert.ok(!isThere(lease.id));
  });

  test('is counted by one alone on each node', async (t) => {
    const machine = await Machine.open(homes.memory());
    t.after(() => machine.end());
    new FakeNode(machine);
    assert.throws(() => new FakeNode(machine), TypeError);
  });

  test('that came with a snapshot is counted, too', async (t) => {
    const [machine, other] = [await Machine.open(homes.memory()), await Machine.open(homes.memory())];
    t.after(() => Promise.all([machine.end(), other.end()]));
    const node = new FakeNode(machine);
    node.lead(true);
    await other.apply({ type: 'grant', lease: LEASE, ttlMs: TTL_MS });
    await machine.copy(other);
    await node.advance(TTL_MS + 1000);
    assert.equal(machine.state.lease(LEASE), undefined);
  });
});
