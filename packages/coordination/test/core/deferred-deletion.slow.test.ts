/** A store that defers deletions must be indistinguishable from one that does not. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Random } from '../../../../test/support/random.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { startCompactor } from '../../src/client/compactor.ts';
import type { Request, SingleRequest } from '../../src/core/requests.ts';
import { StateReader } from '../../src/core/state.ts';
import type { Tables } from '../../src/core/tables.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import type { Watch } from '../../src/watch/change-feed.ts';
import { applyRequest } from '../support/apply-request.ts';
import { bytes, put } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';
import { randomRange, randomRequest } from '../support/random-requests.ts';

const ALL = { key: Uint8Array.of(0), end: Uint8Array.of(0) };
const LEASES = [1n, 2n, 3n];

/** Adds puts, so that ranges and leases have enough keys for several steps. */
function nextRequest(random: Random, revision: number): SingleRequest {
  const key = Uint8Array.of(random.pick([97, 98]), random.pick([0, 97, 98, 255]));
  const lease = random.pick([0n, ...LEASES]);
  return random.once(2) ? { type: 'put', key, value: Uint8Array.of(1), lease } : randomRequest(random, revision);
}

function deferring(request: SingleRequest): SingleRequest {
  return request.type === 'delete' || request.type === 'revoke' ? { ...request, keysPerStep: 1 } : request;
}

for (const seed of [1, 2]) {
  test(`gives the same responses at all revisions, and leaves no rows behind, seed ${seed}`, () => {
    const random = new Random(seed);
    const [eager, lazy] = [new MemoryTables(), new MemoryTables()];
    const seen = new Set<string>();
    for (let step = 0; step < 3000; step += 1) {
      const { revision } = new StateReader(eager);
      for (const request of [nextRequest(random, revision), randomRange(random, revision)]) {
        const [expected, actual] = [applyRequest(eager, request), applyRequest(lazy, deferring(request))];
        const isDeferred = actual.type === 'delete' && actual.isDeferred;
        assert.deepEqual(actual, isDeferred ? { ...expected, deleted: 0, previous: [], isDeferred } : expected);
      }
      const leased = (tables: Tables) => LEASES.map((lease) => [...new StateReader(tables).leasedKeys(lease)]);
      assert.deepEqual(leased(lazy), leased(eager));
      for (const [index, { lease }] of new StateReader(lazy).deletions.entries()) {
        seen.add(`${lease === null ? 'range' : 'lease'} ${index === 0 ? 'first' : 'later'}`);
      }
      if (random.once(6)) {
        applyRequest(lazy, { type: 'sweep', keysPerStep: 2 });
      }
    }
    assert.equal(seen.size, 4);
    const rowCounts = (tables: Tables) => {
      applyRequest(tables, put('last', ''));
      applyRequest(tables, { type: 'compact', revision: new StateReader(tables).revision });
      while (new StateReader(tables).hasUnsweptHistory) {
        applyRequest(tables, { type: 'sweep' });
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
      if (step % 40 === 0) {
        const request = { ...ALL, withPrevious: true, fromRevision: Math.max(1, newest + 1 - random.below(4)) };
        const read = ({ state }: Machine) => eventsOf(state.watch(request), (revision) => revision >= lastRevision);
        watches.push(Promise.all([read(eager), read(lazy)]));
      }
      const request = nextRequest(random, newest);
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
    logger: { warn: () => assert.fail('unexpected warning') },
  });
  const { value } = await next;
  assert.deepEqual([value.revision, value.events.length, propose.mock.callCount()], [3502, 3500, 3]);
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
