/** A store that defers deletions must be indistinguishable from one that does not. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Random } from '../../../../test/support/random.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { startCompactor } from '../../src/client/compactor.ts';
import { withDeferredResults, withScannedParts } from '../../src/core/large-writes.ts';
import type { Operation, OperationResponse, Request, SingleRequest } from '../../src/core/requests.ts';
import { readRange } from '../../src/core/run-range.ts';
import { StateReader } from '../../src/core/state.ts';
import { Cursor, type Steps } from '../../src/core/steps.ts';
import type { Tables } from '../../src/core/tables.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import type { Watch } from '../../src/watch/change-feed.ts';
import { applyRequest } from '../support/apply-request.ts';
import { bytes, put } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';
import { randomKeys, randomRange, randomRequest } from '../support/random-requests.ts';

const ALL = { key: Uint8Array.of(0), end: Uint8Array.of(0) };
const LEASES = [1n, 2n, 3n];

/** Adds puts, so that ranges and leases have enough keys for several steps. */
function nextRequest(random: Random, revision: number): SingleRequest {
  const key = Uint8Array.of(random.pick([97, 98]), random.pick([0, 97, 98, 255]));
  const lease = random.pick([0n, ...LEASES]);
  return random.once(2) ? { type: 'put', key, value: Uint8Array.of(1), lease } : randomRequest(random, revision);
}

function deferring(request: SingleRequest): SingleRequest {
  return request.type === 'delete' || request.type === 'revoke' || request.type === 'transaction'
    ? { ...request, keysPerStep: 1 }
    : request;
}

/** A transaction that covers many keys with several operations. */
function largeTransaction(random: Random, revision: number): SingleRequest {
  const operation = (): Operation =>
    random.pick<Operation>([
      { type: 'delete', ...randomKeys(random), withPrevious: random.once(2) },
      { type: 'put', key: randomKeys(random).key, value: Uint8Array.of(2) },
      { ...randomRange(random, revision), ...ALL },
    ]);
  const is = random.pick(['<', '<', '>', '!='] as const);
  const comparison = {
    ...randomKeys(random),
    is,
    field: 'modRevision',
    operand: revision + 1 - random.below(3),
  } as const;
  return { type: 'transaction', compare: [comparison], success: random.list(5, operation), failure: [operation()] };
}

/** Runs a read with one row per step, and calls `between` between the steps. */
function inSmallSteps<T>(tables: Tables, read: (cursor: Cursor, revision: number) => Steps<T>, between: () => void): T {
  const state = new StateReader(tables);
  const steps = read(new Cursor(state, 1), state.revision);
  for (let step = steps.next(state); ; step = steps.next(new StateReader(tables))) {
    if (step.done === true) {
      return step.value;
    }
    between();
  }
}

/** Applies a request to both stores, and requires the same response. `interfere` runs between the steps. */
function applyToBoth(eager: Tables, lazy: Tables, request: SingleRequest, interfere: () => void): SingleRequest {
  if (request.type === 'range') {
    const expected = applyRequest(eager, request);
    if (expected.type === 'range') {
      assert.deepEqual(
        inSmallSteps(lazy, (cursor, revision) => readRange(cursor, request, revision), interfere),
        expected,
      );
      return request;
    }
  }
  if (request.type !== 'delete' && request.type !== 'transaction') {
    assert.deepEqual(applyRequest(lazy, deferring(request)), applyRequest(eager, request));
    return request;
  }
  const prepared = inSmallSteps(lazy, (cursor, revision) => withScannedParts(cursor, request, revision), interfere);
  const [expected, actual] = [applyRequest(eager, request), applyRequest(lazy, deferring(prepared))];
  const complete = (response: OperationResponse) =>
    inSmallSteps(lazy, (cursor) => withDeferredResults(cursor, request, response), interfere);
  assert.deepEqual(actual.type === 'delete' || actual.type === 'transaction' ? complete(actual) : actual, expected);
  return prepared;
}

for (const seed of [1, 2]) {
  test(`gives the same responses at all revisions, and leaves no rows behind, seed ${seed}`, () => {
    const random = new Random(seed);
    const [eager, lazy] = [new MemoryTables(), new MemoryTables()];
    const seen = new Set<string>();
    const interfere = (): void => {
      const request = nextRequest(random, new StateReader(eager).revision);
      if (random.once(3) && request.type !== 'compact') {
        applyRequest(eager, request);
        applyRequest(lazy, deferring(request));
      }
    };
    for (let step = 0; step < 2000; step += 1) {
      const { revision } = new StateReader(eager);
      const write = random.once(5) ? largeTransaction(random, revision) : nextRequest(random, revision);
      const prepared = applyToBoth(eager, lazy, write, interfere);
      applyToBoth(eager, lazy, randomRange(random, revision), interfere);
      if ('scanned' in prepared || (prepared.type === 'transaction' && prepared.compare[0]?.scanned)) {
        seen.add(`scanned ${prepared.type}`);
      }
      const { deletions } = new StateReader(lazy);
      if (new Set(deletions.map((each) => each.revision)).size < deletions.length) {
        seen.add('several in one revision');
      }
      const leased = (tables: Tables) => LEASES.map((lease) => [...new StateReader(tables).leasedKeys(lease)]);
      assert.deepEqual(leased(lazy), leased(eager));
      for (const [index, { lease }] of new StateReader(lazy).deletions.entries()) {
        seen.add(`${lease === null ? 'range' : 'lease'} ${index === 0 ? 'first' : 'later'}`);
      }
      if (random.once(2)) {
        applyRequest(lazy, { type: 'sweep', keysPerStep: 2, includesPrevious: true });
      }
    }
    assert.equal(seen.size, 7);
    const rowCounts = (tables: Tables) => {
      applyRequest(tables, put('last', ''));
      applyRequest(tables, { type: 'compact', revision: new StateReader(tables).revision });
      while (new StateReader(tables).hasUnsweptHistory) {
        applyRequest(tables, { type: 'sweep', includesPrevious: true });
      }
      return ['keys', 'changes', 'past', 'leased'].map((name) => [...tables.table(name).range()].length);
    };
    assert.deepEqual(rowCounts(lazy), rowCounts(eager));
  });
}

/** Reads a watch up to a revision. A put can complete the deletion of its key early, so the events are sorted. */
async function eventsOf(watch: Watch, isLast: (revision: number) => boolean): Promise<readonly unknown[]> {
  const all: unknown[] = [];
  for await (const { revision, events } of watch) {
    const keyOf = (event: (typeof events)[number]) => (event.type === 'put' ? event.keyValue.key : event.key);
    all.push([revision, events.toSorted((left, right) => Buffer.compare(keyOf(left), keyOf(right)))]);
    if (isLast(revision)) {
      break;
    }
  }
  return all;
}

for (const [name, backend] of Object.entries(backends)) {
  test(`delivers the same events to watchers, also across snapshots, ${name}`, async (t) => {
    const random = new Random(4);
    const [eager, lazy, other] = await Promise.all([backend(), backend(), backend()].map(Machine.open));
    assert.ok(eager !== undefined && lazy !== undefined && other !== undefined);
    t.after(() => Promise.all([eager.end(), lazy.end(), other.end()]));
    let lastRevision = Number.POSITIVE_INFINITY;
    const watches: Promise<readonly (readonly unknown[])[]>[] = [];
    for (let step = 0; step < 400; step += 1) {
      const { newest } = eager.state.revisions;
      if (step % 20 === 0) {
        const range = random.once(2) ? ALL : { key: Uint8Array.of(98, 97), end: ALL.end };
        const request = { ...range, withPrevious: true, fromRevision: Math.max(1, newest + 1 - random.below(4)) };
        const read = ({ state }: Machine) => eventsOf(state.watch(request), (revision) => revision >= lastRevision);
        watches.push(Promise.all([read(eager), read(lazy)]));
      }
      const request = random.once(5) ? largeTransaction(random, newest) : nextRequest(random, newest);
      if (request.type !== 'compact') {
        await Promise.all([eager.apply(request), lazy.apply(deferring(request))]);
      }
      if (random.once(4)) {
        await lazy.apply({ type: 'sweep', keysPerStep: 2 });
        await setImmediate();
      }
      if (step % 100 === 0) {
        await other.copy(lazy);
        await lazy.copy(other);
      }
    }
    lastRevision = eager.state.revisions.newest + 1;
    await Promise.all([eager, lazy].map((machine) => machine.apply(put('last', ''))));
    while (lazy.state.hasUnfinishedDeletion) {
      await lazy.apply({ type: 'sweep' });
    }
    for (const [expected, actual] of await Promise.all(watches)) {
      assert.deepEqual(actual, expected);
    }
  });
}

test('the leader finishes a large revocation, and a watcher receives it as one revision', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const puts = Array.from({ length: 3500 }, (_, index) => ({ ...put(`k${index}`, ''), lease: 7n }));
  await machine.apply({ type: 'grant', lease: 7n, ttlMs: 1 }, { type: 'batch', requests: puts });
  const next = machine.state.watch({ key: bytes('k'), end: bytes('l') }).next();
  await machine.apply({ type: 'revoke', lease: 7n });
  assert.equal(machine.state.range({ type: 'range', ...ALL, isCountOnly: true }).count, 0);
  assert.ok(machine.state.hasUnfinishedDeletion);
  const propose = t.mock.fn(async (request: Request) => (await machine.apply(request))[0] ?? assert.fail());
  startCompactor({
    node: { metrics: () => ({ stopped: null, state: 'leader', currentTerm: 1 }), propose },
    state: machine.state,
    timers: new FakeTime({ immediates: 'real' }),
    retainedRevisions: Number.POSITIVE_INFINITY,
    retainedMs: 0,
    logger: { warn: () => assert.fail('unexpected warning') },
  });
  const { value } = await next;
  assert.deepEqual([value.revision, value.events.length, propose.mock.callCount()], [3502, 3500, 10]);
});

test('sweeps a large revision over several requests', () => {
  const tables = new MemoryTables();
  for (let index = 0; index < 3000; index += 1) {
    applyRequest(tables, put(`k${index}`, ''));
  }
  applyRequest(tables, { type: 'delete', ...ALL });
  applyRequest(tables, put('last', ''));
  applyRequest(tables, { type: 'compact', revision: 3003 });
  const rowCount = () => [...tables.table('past').range()].length;
  for (let before = rowCount(); before > 0; before = rowCount()) {
    applyRequest(tables, { type: 'sweep' });
    assert.ok(before - rowCount() <= 1016);
  }
});

test('keeps serving the watchers of other keys while a deletion is unfinished', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const puts = ['b1', 'b2', 'b3', 'd1', 'd2', 'd3'].map((key) => ({ ...put(key, ''), lease: key < 'c' ? 7n : 0n }));
  await machine.apply({ type: 'grant', lease: 7n, ttlMs: 1 }, ...puts);
  const watch = (fromRevision: number) => machine.state.watch({ key: bytes('c'), fromRevision }).next();
  const synced = watch(8);
  await machine.apply(
    { type: 'revoke', lease: 7n, keysPerStep: 1 },
    { type: 'delete', key: bytes('d'), end: bytes('e'), keysPerStep: 1 },
    put('c', ''),
  );
  assert.deepEqual([(await synced).value.revision, (await watch(2)).value.revision], [10, 10]);
  assert.ok(machine.state.hasUnfinishedDeletion);
});
