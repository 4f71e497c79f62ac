/**
 * Entries of cluster version 7 keep their results. A random log uses declared tables, hand-kept rows, timers and idempotency
 * keys with unusual values. The digests are those of release 0.11.0, and cover all responses, checksums and stored bytes.
 */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { FailedRequest, msgpackCodec } from 'zlayer-consensus';
import { reject } from 'zlayer-consensus/app';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { table, tableBuilder } from '../../src/index.ts';
import { Replica } from '../state/replica.ts';
import { makeDirectory } from '../state/state-kit.ts';

const DIGESTS_OF_0_11 = { 1: '342328d4c5ab2061', 2: 'fc519ab713149b17' };

interface Row {
  group: string;
  id: string | number;
  code: number | null;
  size: number;
  value: unknown;
}

const rows = table<Row>().key('group', 'id').unique('code', ['code']).index('size', ['size']);
const { command, define } = tableBuilder({ rows }, { undeclared: ['loose'] });
const codec = msgpackCodec();

// biome-ignore format: a list of samples
const VALUES: (() => unknown)[] = [
  () => 1, () => -0, () => Number.NaN, () => 'é\0\ud800', () => undefined, () => null, () => 10n, () => 'x'.repeat(3000),
  () => [1, { a: 2 }], () => new Map([[1, 2]]), () => new Date(5), () => new Uint8Array(3), () => () => 1, () => Symbol.iterator,
];
const SHAPES: (<Of extends object>(row: Of) => Of)[] = [
  ...new Array(4).fill((row: object) => row),
  (row) => ({ ...row, 5: 1 }),
  (row) => ({ ...row, ['__proto__']: 1 }),
  (row) => Object.assign(Object.create(null), row),
  (row) => ({ ...row, [Symbol.for('s')]: 1 }),
  (row) => Object.assign(row, { self: row }),
  (row) => Object.defineProperty(row, 'hidden', { value: 1 }),
  (row) => Object.defineProperty(row, 'got', { get: () => 1, enumerable: true }),
];

const timed = command({ run: () => null });
const work = command({
  run(db, seed: number, { schedule, cancel }) {
    const random = new SeededRandom(seed);
    const [below, pick] = [random.below.bind(random), random.pick.bind(random)];
    const keyOf = () => ({
      group: pick(['a', 'b', 'é', 'a\0', '', 'g'.repeat(1950 + below(20))]),
      id: pick([below(40) - 5, below(40) / 2, `${below(5)}`]),
    });
    const selection = () => ({ prefix: { group: keyOf().group }, reverse: below(2) === 0, limit: 1 + below(6) });
    const loose = db.$table('loose');
    const scans: Iterator<unknown>[] = [];
    const scanners = [
      () => db.rows.range(selection()),
      () => db.rows.by.size.range({ from: below(9) }),
      () => loose.range({ reverse: below(2) === 0, limit: pick([1, 1, 50]) }),
    ];
    const steps: (() => unknown)[] = [
      () =>
        db.rows.insert(
          pick(SHAPES)({ ...keyOf(), code: pick([null, below(300)]), size: below(9), value: pick(VALUES)() }),
        ),
      () =>
        db.rows.update(
          keyOf(),
          (row) => void pick(SHAPES)(Object.assign(row, { size: below(9), value: pick(VALUES)() })),
        ),
      () => db.rows.update(keyOf(), (row) => void Object.assign(row, { size: row.size + 1 })),
      () => db.rows.get(keyOf()),
      () =>
        [keyOf()].map((key) => [
          db.rows.get(key),
          db.rows.get(key),
          Object.isFrozen(db.rows.get(key)),
          db.rows.has(key),
        ]),
      () => below(3) === 0 && db.rows.delete(keyOf()),
      () => db.rows.by.code.get({ code: below(300) }),
      () => db.rows.page(selection()),
      () => db.rows.by.size.page({ from: below(9), limit: 3 }),
      () => [db.rows.count(selection()), db.rows.by.size.count({ to: below(9) }), loose.count()],
      () => scans.push(pick(scanners)()),
      () => scans.map((scan) => scan.next().value),
      () => loose.put(below(30), pick([pick(VALUES)(), pick(SHAPES)({ value: pick(VALUES)() })])),
      () => [below(30)].map((key) => [loose.get(key), loose.get(key), Object.isFrozen(loose.get(key))]),
      () => loose.remove(below(30)),
      () =>
        below(2) === 0 ? schedule(`t${below(20)}`, timed, undefined, { afterMs: below(100) }) : cancel(`t${below(20)}`),
    ];
    const seen = Array.from({ length: 1 + below(14) }, () => {
      try {
        return pick(steps)();
      } catch (error) {
        // The wording of a message may change.
        return (error as Error).name;
      }
    });
    // The encoding also shows which results are the same object.
    const text = createHash('sha256').update(codec.encodeResponse(seen)).digest('hex');
    return below(6) === 0 ? reject({ code: 'NO', text }) : text;
  },
});

for (const [seed, expected] of Object.entries(DIGESTS_OF_0_11)) {
  test(`a log of version 7 has the results of release 0.11.0 (seed ${seed})`, async (context) => {
    const directory = makeDirectory(context);
    const { stateMachine } = define({ commands: { work, timed } }).instantiate({ stateDirectory: () => directory });
    const [replica, random, digest] = [
      await new Replica(stateMachine, 7).open(),
      new SeededRandom(seed),
      createHash('sha256'),
    ];
    for (let batch = 1; batch <= 80; batch += 1) {
      const requests = Array.from({ length: random.integer(1, 50) }, () => {
        const idempotency = {
          key: `${random.below(300)}`,
          fingerprint: 'f',
          retentionMs: 200,
          maxKeys: 60,
          evictsByAge: true,
        };
        return { command: 'work', input: random.below(1e9), ...(random.chance(0.5) && { idempotency }) };
      });
      const responses = await replica.apply(requests);
      assert.deepEqual(
        responses.filter((response) => response instanceof FailedRequest),
        [],
      );
      digest.update(JSON.stringify([responses, await replica.checksum()]));
      const writing = random.chance(0.2) && replica.flush();
      context.after(() => writing);
      await (batch % 20 === 0 ? replica.reopen() : nextTurn());
    }
    const view = await stateMachine.snapshot();
    for await (const chunk of view.chunks()) {
      digest.update(chunk);
    }
    await view.close();
    await stateMachine.close();
    assert.equal(digest.digest('hex').slice(0, 16), expected);
  });
}
