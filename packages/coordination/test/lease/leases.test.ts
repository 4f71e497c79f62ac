import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { BusyError, IndeterminateError, NoSpaceError, NotLeaderError, type ProposeOptions } from 'zlayer-consensus';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import { type GrantDeps, grantLease, Lease } from '../../src/lease/lease.ts';
import { LeaseClock, type LeaseNode } from '../../src/lease/lease-clock.ts';
import { Renewals } from '../../src/lease/renewals.ts';
import { backends, Machine } from '../support/machines.ts';

const LEASE = 7n;
const TTL_MS = 3000;

/** A fake node whose role the test controls. */
class FakeNode implements LeaseNode {
  readonly time = new FakeTime({ immediates: 'real' });
  readonly clock: LeaseClock;
  readonly renewals: Renewals;
  /** The states of all nodes, starting with this node's. */
  readonly #machines: readonly [Machine, ...Machine[]];
  #term = 1;
  #isLeader = false;
  #failure: Error | null = null;
  #isResponseLost = false;
  #responding: Promise<void> = Promise.resolve();
  #faster: readonly Request[] = [];
  entries = 0;
  readonly warnings: string[] = [];

  constructor(...machines: readonly [Machine, ...Machine[]]) {
    this.#machines = machines;
    const deps = {
      node: this,
      state: machines[0].state,
      clock: this.time,
      timers: this.time,
    };
    this.clock = new LeaseClock({ ...deps, logger: { warn: (_, message) => void this.warnings.push(message) } });
    this.renewals = new Renewals({ ...deps, leaseClock: this.clock });
  }

  lead(isLeader: boolean): void {
    this.#isLeader = isLeader;
    this.#term += 1;
  }

  /** Makes all further calls fail with this error, or succeed again after `null`. */
  cutOff(failure: Error | null): void {
    this.#failure = failure;
  }

  /** Applies the next request but loses its response. */
  loseResponse(): void {
    this.#isResponseLost = true;
  }

  /** Applies requests but delays their responses. */
  respondAfter(responding: Promise<void>): void {
    this.#responding = responding;
  }

  /** Applies another request, which was already in flight, before the next one. */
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
    await this.#responding;
    if (this.#isResponseLost) {
      this.#isResponseLost = false;
      throw new IndeterminateError('the response was lost');
    }
    return response;
  }

  /** Advances time in small steps and lets all resulting work finish after each step. */
  async advance(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 100) {
      this.time.tick(100);
      await settle();
    }
  }
}

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

async function start(t: TestContext): Promise<{
  leader: FakeNode;
  follower: FakeNode;
  exists(lease?: bigint): boolean;
  leased(): readonly Uint8Array[];
}> {
  const machines = [await Machine.open(backends.memory()), await Machine.open(backends.memory())] as const;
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
    exists: (lease = LEASE) => state.lease(lease) !== undefined,
    leased: () => state.leasedKeys(LEASE),
  };
}

const hold = (node: FakeNode): Lease =>
  new Lease(
    LEASE,
    { ttlMs: TTL_MS, requestedAtMs: node.time.nowMs() },
    { clock: node.time, timers: node.time, node, renewals: node.renewals },
  );

function grantDepsOf(node: FakeNode): GrantDeps {
  const random = { next: () => 0.5, uniqueId: () => '' };
  return { node, clock: node.time, timers: node.time, random, renewals: node.renewals };
}

describe('a lease', () => {
  test("expires after its TTL without a renewal, by the leader's clock", async (t) => {
    const { leader, follower, exists } = await start(t);
    await follower.advance(100_000);
    await leader.advance(TTL_MS);
    assert.ok(exists());
    await leader.advance(1000);
    assert.ok(!exists());
  });

  test('is renewed if more renewals wait than fit in one round', async (t) => {
    const { leader } = await start(t);
    const absent = Array.from({ length: 1500 }, (_, index) => BigInt(100 + index));
    const results = await Promise.all([...absent, LEASE].map((lease) => leader.renewals.renew(lease, TTL_MS)));
    assert.deepEqual(results, [...absent.map(() => false), true]);
  });

  test('expires in bounded batches, without waiting for the next check, when thousands expire together', async (t) => {
    const { leader, exists } = await start(t);
    const leases = Array.from({ length: 2000 }, (_, index) => BigInt(100 + index));
    const requests = leases.map((lease) => ({ type: 'grant', lease, ttlMs: TTL_MS }) as const);
    await Promise.all(requests.map((request) => leader.propose(request, {})));
    const responding = Promise.withResolvers<void>();
    leader.respondAfter(responding.promise);
    leader.entries = 0;
    await leader.advance(TTL_MS + 2000);
    assert.equal(leader.entries, 256);
    responding.resolve();
    while (leases.some((lease) => exists(lease))) {
      await settle();
    }
    assert.equal(leader.entries, leases.length + 1);
  });

  test('reports its remaining TTL and its keys', async (t) => {
    const { leader, leased } = await start(t);
    // By now the node has noticed that it is the leader and has restarted the TTL.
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

  test('gets its full TTL again in each new term', async (t) => {
    const { leader, follower, exists } = await start(t);
    await leader.advance(TTL_MS);
    leader.lead(false);
    follower.lead(true);
    await leader.advance(TTL_MS);
    await follower.advance(TTL_MS);
    assert.ok(exists());
    follower.lead(true);
    await follower.advance(TTL_MS);
    assert.ok(exists());
    await follower.advance(1000);
    assert.ok(!exists());
  });

  test('survives a revocation of an earlier term that is appended after a renewal', async (t) => {
    const { leader, exists } = await start(t);
    const propose = leader.propose.bind(leader);
    const queued = Promise.withResolvers<void>();
    t.mock.method(leader, 'propose', async (request: Request, options: ProposeOptions) => {
      await (request.type === 'revoke' ? queued.promise : null);
      return await propose(request, options);
    });
    await leader.advance(TTL_MS + 1000);
    leader.lead(true);
    assert.equal(await leader.renewals.renew(LEASE, TTL_MS), true);
    queued.resolve();
    await settle();
    assert.deepEqual([exists(), leader.entries], [true, 2]);
  });

  test('can be renewed again and again without time passing', async (t) => {
    const { leader } = await start(t);
    for (let round = 0; round < 3; round += 1) {
      assert.equal(await leader.renewals.renew(LEASE, TTL_MS), true);
    }
  });

  test('is renewed without a log entry by a holder on the leader', async (t) => {
    const { leader, exists } = await start(t);
    const lease = hold(leader);
    await leader.advance(10 * TTL_MS);
    assert.ok(exists() && !lease.signal.aborted);
    assert.equal(leader.entries, 0);
    await lease.end();
    assert.ok(!exists() && lease.signal.aborted);
  });

  test('is renewed by a holder on a follower', async (t) => {
    const { leader, follower, exists } = await start(t);
    const lease = hold(follower);
    for (let count = 0; count < 100; count += 1) {
      await Promise.all([follower.advance(300), leader.advance(300)]);
    }
    assert.ok(exists() && !lease.signal.aborted);
  });

  test('aborts its signal before it can expire when renewals get no response', async (t) => {
    const { leader, follower, exists } = await start(t);
    const lease = hold(follower);
    follower.cutOff(new NotLeaderError(2, null, null));
    await Promise.all([follower.advance(TTL_MS - 300), leader.advance(TTL_MS - 300)]);
    assert.ok(exists());
    assert.equal(lease.signal.reason?.code, 'LEASE_ENDED');
  });

  test('counts the TTL from the renewal request, however late the response arrives', async (t) => {
    const { follower } = await start(t);
    const { signal } = hold(follower);
    const { promise, resolve } = Promise.withResolvers<void>();
    follower.respondAfter(promise);
    await follower.advance(2500);
    resolve();
    await settle();
    follower.cutOff(new NotLeaderError(2, null, null));
    // The renewal was requested after a third of the TTL.
    await follower.advance(1100);
    assert.ok(!signal.aborted);
    await follower.advance(200);
    assert.ok(signal.aborted);
  });

  test('aborts the signal of a paused holder as soon as it is read', async (t) => {
    const { leader, follower, exists } = await start(t);
    const lease = hold(follower);
    const { signal } = lease;
    await leader.advance(TTL_MS + 1000);
    assert.ok(!exists());
    follower.time.spend(TTL_MS);
    assert.ok(!signal.aborted);
    assert.ok(lease.signal.aborted && signal.aborted);
  });

  test('is not renewed by a holder that was paused past its deadline', async (t) => {
    const { follower } = await start(t);
    const lease = hold(follower);
    follower.time.spend(TTL_MS);
    await follower.advance(TTL_MS);
    assert.ok(lease.signal.aborted);
    assert.equal(follower.entries, 0);
  });

  test('aborts its signal when another process revokes it', async (t) => {
    const { leader, follower } = await start(t);
    const lease = hold(follower);
    await leader.propose({ type: 'revoke', lease: LEASE }, {});
    await follower.advance(TTL_MS / 2);
    assert.ok(lease.signal.aborted);
  });

  test('cannot be renewed without a log entry once its revocation was proposed', async (t) => {
    const { leader, exists } = await start(t);
    leader.cutOff(new NotLeaderError(1, null, null));
    await leader.advance(TTL_MS + 1000);
    leader.cutOff(null);
    assert.ok(exists());
    assert.deepEqual(await leader.clock.renew([LEASE], {}), []);
    // A renewal through the log starts a new period, to which the proposed revocation does not apply.
    await leader.propose({ type: 'renew', leases: [LEASE] }, {});
    assert.deepEqual(await leader.clock.renew([LEASE], {}), [LEASE]);
  });

  test('is not revoked by a leader that has not applied its renewal yet', async (t) => {
    const { leader, exists } = await start(t);
    leader.overtakeWith({ type: 'renew', leases: [LEASE] });
    await leader.advance(TTL_MS + 1000);
    assert.equal(leader.entries, 1);
    assert.ok(exists());
    await leader.advance(TTL_MS - 1000);
    assert.ok(exists());
    await leader.advance(2000);
    assert.ok(!exists());
  });

  test('is not renewed by a node that lost leadership during the call', async (t) => {
    const { leader } = await start(t);
    const renewed = leader.clock.renew([LEASE], {});
    leader.lead(true);
    assert.equal(await renewed, null);
  });

  test('is granted once if the first response is lost, and revoked if the caller has aborted', async (t) => {
    const { leader, exists } = await start(t);
    const deps = grantDepsOf(leader);
    leader.loseResponse();
    const granting = grantLease(deps, { ttlMs: TTL_MS }, {});
    await leader.advance(500);
    const lease = await granting;
    assert.ok(exists(lease.id));
    await assert.rejects(grantLease(deps, { ttlMs: TTL_MS }, {}), { code: 'LEASE_EXISTS' });
    await lease.end();
    leader.loseResponse();
    const abort = new AbortController();
    const aborted = grantLease(deps, { ttlMs: TTL_MS }, { signal: abort.signal });
    abort.abort();
    await assert.rejects(aborted, abort.signal.reason);
    await settle();
    assert.ok(!exists(lease.id));
  });

  test('is renewed in time when its grant took most of the TTL', async (t) => {
    const { leader } = await start(t);
    const response = Promise.withResolvers<void>();
    leader.respondAfter(response.promise);
    const granting = grantLease(grantDepsOf(leader), { ttlMs: TTL_MS }, {});
    await leader.advance(0.7 * TTL_MS);
    response.resolve();
    const { signal } = await granting;
    await leader.advance(2 * TTL_MS);
    assert.ok(!signal.aborted);
  });

  test('is granted and revoked after transient errors', async (t) => {
    const { leader, exists } = await start(t);
    const afterOutage = async <T>(error: Error, call: () => Promise<T>): Promise<T> => {
      leader.cutOff(error);
      const result = call();
      await leader.advance(300);
      leader.cutOff(null);
      await leader.advance(300);
      return await result;
    };
    for (const error of [new BusyError('session', 'later'), new NotLeaderError(1, null, null)]) {
      const lease = await afterOutage(error, () => grantLease(grantDepsOf(leader), { ttlMs: TTL_MS }, {}));
      assert.ok(exists(lease.id));
      await afterOutage(error, () => lease.end());
      assert.ok(!exists(lease.id));
    }
  });

  test('logs one warning while its revocation after expiry keeps failing', async (t) => {
    const { leader, exists } = await start(t);
    leader.cutOff(new NoSpaceError([1], 100));
    await leader.advance(3 * TTL_MS);
    assert.equal(leader.warnings.length, 1);
    assert.match(leader.warnings.join(), /expired lease failed.*NoSpaceError/);
    leader.cutOff(null);
    await leader.advance(1000);
    assert.ok(!exists());
  });

  test('can have only one tracker per node', async (t) => {
    const machine = await Machine.open(backends.memory());
    t.after(() => machine.end());
    new FakeNode(machine);
    assert.throws(() => new FakeNode(machine), TypeError);
  });

  test('expires after it arrived in a snapshot', async (t) => {
    const [machine, other] = [await Machine.open(backends.memory()), await Machine.open(backends.memory())];
    t.after(() => Promise.all([machine.end(), other.end()]));
    const node = new FakeNode(machine);
    node.lead(true);
    await other.apply({ type: 'grant', lease: LEASE, ttlMs: TTL_MS });
    await machine.copy(other);
    await node.advance(TTL_MS + 1000);
    assert.equal(machine.state.lease(LEASE), undefined);
  });
});

test('a new leader restarts all TTLs without a pass over the leases', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const node = new FakeNode(machine);
  const leases = Array.from({ length: 100 }, (_, index) => BigInt(index + 1));
  await machine.apply(...leases.map((lease) => ({ type: 'grant', lease, ttlMs: TTL_MS }) as const));
  const { mock } = t.mock.method(node.time, 'nowMs', () => 1_000_000);
  node.lead(true);
  assert.equal(node.clock.leftMs(LEASE), TTL_MS);
  assert.equal(mock.callCount(), 2);
});

test('loads many leases in steps, and renews and expires those that it has not loaded yet', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const ids = Array.from({ length: 2500 }, (_, index) => BigInt(index + 1));
  const grants = ids.map((lease) => ({ type: 'grant', lease, ttlMs: lease > 2498n ? 1000 : 60_000 }) as const);
  await machine.apply({ type: 'batch', requests: grants });
  const pages = t.mock.method(machine.state, 'leases');
  const node = new FakeNode(machine);
  node.lead(true);
  assert.deepEqual(await node.clock.renew([2500n, 2501n], {}), [2500n]);
  assert.deepEqual(
    pages.mock.calls.map(({ result }) => result?.length),
    [1000],
  );
  await node.advance(2000);
  assert.deepEqual(
    machine.state.leases().map(({ lease }) => lease),
    ids.slice(0, 2498),
  );
});
