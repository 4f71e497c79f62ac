/** A delete that skips hidden keys must have the results of one that visits them, as release 0.7.0 does. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { type TestContext, test } from 'node:test';
import { Random, TEST_SEED } from '../../../../test/support/random.ts';
import { FailedRequest } from '../../../consensus/src/base/ports/apply-function.ts';
import { KEYS_PER_STEP } from '../../src/core/check-request.ts';
import { EmptySpans } from '../../src/core/empty-spans.ts';
import type { DeleteRequest, Request, SingleRequest } from '../../src/core/requests.ts';
import type { Span } from '../../src/core/rows.ts';
import type { StateReader } from '../../src/core/state.ts';
import { bytes, put } from '../support/bytes.ts';
import { type Backend, backends, Machine } from '../support/machines.ts';

const KEY_COUNT = 5000;
const HISTORY_COUNT = 12;
const ENTRIES_PER_HISTORY = 30;
const LEASE = 7n;

const keyOf = (number: number): string => `a${String(number).padStart(4, '0')}`;
const batch = (...requests: readonly SingleRequest[]): Request => ({ type: 'batch', requests });

const CLEAR: DeleteRequest = { type: 'delete', key: bytes('a'), end: bytes('b'), keysPerStep: KEYS_PER_STEP };

/** Makes `apply` throw. LMDB then rolls the earlier requests of the batch back, and the tables in memory keep their rows. */
const THROWING: SingleRequest = { type: 'renew', leases: new Array(1) };

/** Only `node.propose` can send this. Nothing checks the steps, so they can change a key twice. */
function unchecked(...steps: readonly SingleRequest[]): SingleRequest {
  const operation = { ...put('unused', ''), steps };
  return { type: 'transaction', compare: [], success: [operation], failure: [], keysPerStep: KEYS_PER_STEP };
}

/** All keys, of which those from `firstLeased` on have a lease. */
function fill(firstLeased: number = KEY_COUNT): Request {
  const puts = Array.from({ length: KEY_COUNT }, (_, at) => put(keyOf(at), '', at < firstLeased ? 0n : LEASE));
  return batch({ type: 'grant', lease: LEASE, ttlMs: 1000 }, ...puts);
}

function randomRequest(random: Random, revision: number): SingleRequest {
  const key = (): string => keyOf(random.below(KEY_COUNT));
  const keysPerStep = random.pick([KEYS_PER_STEP, KEYS_PER_STEP, KEYS_PER_STEP, 1, 20, 1500]);
  const write = () => put(key() + random.pick(['', '', 'x', '\0']), 'new');
  const clear = (): DeleteRequest => ({
    type: 'delete',
    key: bytes(random.pick(['a', 'a', keyOf(random.below(2000))])),
    end: bytes(random.pick(['b', '\0', keyOf(KEY_COUNT - random.below(2000))])),
    withPrevious: random.once(4),
    keysPerStep,
  });
  const scanned = { revision: random.below(revision + 1), key: bytes(keyOf(2000)) };
  const kinds: readonly [() => SingleRequest, ...(() => SingleRequest)[]] = [
    clear,
    clear,
    clear,
    clear,
    write,
    write,
    () => ({ ...clear(), scanned }),
    () => ({ type: 'transaction', compare: [], success: [put('0', ''), clear(), clear()], failure: [], keysPerStep }),
    () => unchecked(...random.list(5, () => (random.once(3) ? clear() : write()))),
    () => ({ type: 'sweep', keysPerStep: random.pick([1, 100]) }),
    () => (random.once(4) ? { type: 'revoke', lease: LEASE, keysPerStep } : { type: 'compact', revision }),
    () => (random.once(3) ? THROWING : { type: 'delete', key: bytes(key()) }),
  ];
  return random.pick(kinds)();
}

/** Returns a hash of all tables. */
async function hashOf({ state }: Machine): Promise<unknown> {
  if (state.checksum !== undefined) {
    return (await state.checksum())?.value ?? assert.fail('no checksum');
  }
  // Safe: a snapshot in memory reads only this field.
  const snapshot = await state.snapshot({ lastApplied: { term: 1, index: 1 } } as Parameters<typeof state.snapshot>[0]);
  const hash = createHash('sha256');
  for await (const chunk of snapshot.chunks()) {
    hash.update(chunk);
  }
  await snapshot.close();
  return hash.digest('hex');
}

/** Two machines, of which the second visits every hidden key. */
class Pair {
  /** The keys that the deletes of each machine have visited. */
  readonly visited = { skipping: 0, scanning: 0 };
  #turn: keyof Pair['visited'] = 'skipping';

  constructor(t: TestContext) {
    const { visit } = EmptySpans.prototype;
    const visitInTurn = (spans: EmptySpans, state: StateReader, span: Span, maySkip: () => boolean) =>
      this.#counted(this.#turn === 'skipping' ? visit.call(spans, state, span, maySkip) : state.visit(span));
    t.mock.method(EmptySpans.prototype, 'visit', function (this: EmptySpans, ...call: Parameters<typeof visit>) {
      return visitInTurn(this, ...call);
    });
  }

  /** Applies a history to two new machines. They must give the same responses, and end with the same tables. */
  async compare(backend: () => Backend, history: (revision: () => number) => Iterable<Request>): Promise<void> {
    const machines = { skipping: await Machine.open(backend()), scanning: await Machine.open(backend()) };
    const apply = async (turn: keyof typeof machines, request: Request): Promise<unknown> => {
      this.#turn = turn;
      const [response] = await machines[turn].apply(request);
      return response instanceof FailedRequest ? 'failed' : response;
    };
    try {
      for (const request of history(() => machines.scanning.state.newestRevision ?? 1)) {
        assert.deepEqual(await apply('skipping', request), await apply('scanning', request));
      }
      assert.equal(await hashOf(machines.skipping), await hashOf(machines.scanning));
    } finally {
      await Promise.all([machines.skipping.end(), machines.scanning.end()]);
    }
  }

  *#counted<Item>(items: Iterable<Item>): IterableIterator<Item> {
    for (const item of items) {
      this.visited[this.#turn] += 1;
      yield item;
    }
  }
}

/** Keys that follow the first 1,000. LMDB sorts the last one after the others, and JavaScript before them. */
const WIDE_KEYS = [...Array.from({ length: 20 }, (_, at) => `a0\uffff${at}`), 'a0\u{10000}'];
const WIDE_PUTS = WIDE_KEYS.map((text) => {
  const key = Uint16Array.from(text.split(''), (unit) => unit.charCodeAt(0));
  // Safe: nothing checks the keys in `steps`.
  return { ...put('', ''), key: key as unknown as Uint8Array };
});

/** The first delete spends the step, so the second may skip after a few keys. */
const LATE_CLEAR = batch({ ...CLEAR, key: bytes(keyOf(2000)) }, CLEAR);

const LATE_PUT = put(keyOf(4000), 'kept');

/** In each of these, the history does not show which keys exist in the range of a deferred deletion. */
const UNUSUAL_HISTORIES: Readonly<Record<string, readonly Request[]>> = {
  'a put after a delete in one revision': [unchecked(CLEAR, LATE_PUT)],
  'a put before a delete in one revision': [unchecked(LATE_PUT, CLEAR)],
  'a put whose change is overwritten': [unchecked(CLEAR, put('a4000x', ''), put(keyOf(4500), ''))],
  'a deferral at a key that is not bytes': [unchecked(...WIDE_PUTS), CLEAR, LATE_CLEAR],
  'a sweep up to a key that is not bytes': [
    unchecked(...WIDE_PUTS),
    { ...CLEAR, keysPerStep: 1 },
    { type: 'sweep', keysPerStep: 999 },
    LATE_CLEAR,
  ],
  'a put in a failed batch': [batch(put('0', ''), LATE_PUT, THROWING), CLEAR],
  'a delete in a failed batch': [{ ...CLEAR, end: bytes(keyOf(2500)) }, batch(CLEAR, CLEAR, THROWING)],
};

for (const [name, backend] of Object.entries(backends)) {
  test(`repeated deletes visit the hidden keys at most once, in one batch and in many (${name})`, async (t) => {
    const pair = new Pair(t);
    const clears = Array.from({ length: 20 }, () => CLEAR);
    await pair.compare(backend, () => [fill(), batch(...clears, LATE_PUT, ...clears), ...clears]);
    const scans = name === 'memory' ? KEY_COUNT : 0;
    const { skipping, scanning } = pair.visited;
    assert.ok(skipping < scans + 22 * KEYS_PER_STEP && scanning > 40 * KEY_COUNT, `${skipping} and ${scanning}`);
  });

  for (const [what, entries] of Object.entries(UNUSUAL_HISTORIES)) {
    test(`skipping changes no result after ${what} (${name})`, async (t) => {
      await new Pair(t).compare(backend, () => [fill(), ...entries, CLEAR, CLEAR, CLEAR]);
    });
  }

  test(`skipping changes no later delete of the batch that has a larger step (${name})`, async (t) => {
    const others = Array.from({ length: 500 }, (_, at) => put(`b${at}`, ''));
    const larger = { ...CLEAR, key: bytes('b'), end: bytes('c'), keysPerStep: 2000 };
    await new Pair(t).compare(backend, () => [fill(), batch(...others), CLEAR, CLEAR, batch(CLEAR, larger)]);
  });

  test(`a snapshot at the same revision replaces what is known to be hidden (${name})`, async (t) => {
    const [machine, donor] = [await Machine.open(backend()), await Machine.open(backend())];
    t.after(() => Promise.all([machine.end(), donor.end()]));
    await machine.apply(fill(), CLEAR, CLEAR);
    await donor.apply(fill(), { ...CLEAR, end: bytes(keyOf(4000)) });
    await machine.copy(donor);
    assert.deepEqual(await machine.apply(CLEAR), await donor.apply(CLEAR));
  });

  test(`skipping changes no result of random entries (${name})`, async (t) => {
    const pair = new Pair(t);
    const random = new Random(TEST_SEED);
    for (let count = 0; count < HISTORY_COUNT; count += 1) {
      await pair.compare(backend, function* (revision) {
        yield fill(random.below(2 * KEY_COUNT));
        for (let entry = 0; entry < ENTRIES_PER_HISTORY; entry += 1) {
          yield batch(...random.list(5, () => randomRequest(random, revision())));
        }
      });
    }
    assert.ok(pair.visited.skipping < pair.visited.scanning / 2, JSON.stringify(pair.visited));
  });
}
