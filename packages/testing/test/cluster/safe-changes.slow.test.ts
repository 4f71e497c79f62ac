/** `TestCluster.upgrade` agrees with the table "All kinds of change" of docs/reference/releases.md. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { appBuilder, reject, type Schema } from 'zlayer-consensus/app';
import { startTestCluster } from '../../src/index.ts';

interface Shop {
  orders: object[];
  rings: number;
  mailed: number;
  legacy: number;
}

const FROZEN = Object.freeze({ unit: 'piece' });

function atLeast(min: number): Schema<number, number> {
  const validate = (given: unknown) =>
    Number(given) >= min ? { value: Number(given) } : { issues: [{ message: 'too small' }] };
  return { '~standard': { version: 1, validate } };
}

/** The parts of the first release. Each test replaces some. */
const FIRST = {
  order: (count: number): object => ({ count, details: { unit: 'piece' } }),
  response: (count: number): unknown => ({ count }),
  refuse: (): unknown => reject({ code: 'FULL', message: 'full' }),
  fail: (): unknown => assert.fail('a bug'),
  view: (shop: { readonly orders: readonly object[] }): unknown => shop.orders.length,
  input: atLeast(-1),
  periodMs: 2000,
  mail: { run: (_input: undefined): unknown => 'sent', maxAttempts: 5, backoffMs: 100 },
  /** Whether `place` emits `mail` at this request version. */
  mails: (_version: number): boolean => true,
  hasMail: true,
  hasLegacy: true,
  versions: { min: 1, max: 1 },
};
type Parts = Partial<typeof FIRST>;

const { command, query, effect, define } = appBuilder((): Shop => ({ orders: [], rings: 0, mailed: 0, legacy: 0 }));

function release(changes: Parts = {}) {
  const parts = { ...FIRST, ...changes };
  const ring = command({ run: (shop) => ++shop.rings, nextTime: (_input, afterMs) => afterMs + parts.periodMs });
  const mailed = command({ run: (shop, _outcome: unknown) => ++shop.mailed });
  const mail = effect({ ...parts.mail, onResult: mailed });
  const place = command({
    input: parts.input,
    run(shop, count, { emit, schedule, version }) {
      if (count < 1) {
        return count === 0 ? parts.refuse() : parts.fail();
      }
      shop.orders.push(parts.order(count));
      schedule('ring', ring, undefined, { recurring: true });
      if (parts.mails(version)) {
        emit(mail, undefined);
      }
      return parts.response(count);
    },
  });
  const legacyLater = command({ run: (shop) => ++shop.legacy });
  const legacyDone = command({ run: (shop, _outcome: unknown) => ++shop.legacy });
  const fax = effect({ run: (_input: undefined) => undefined, onResult: legacyDone });
  const legacy = command({
    run(shop, afterMs: number, { emit, schedule }) {
      shop.legacy += shop.orders.length;
      schedule(`legacy-${afterMs}`, legacyLater, undefined, { afterMs });
      emit(fax, undefined);
    },
  });
  const app = define({
    // Safe: the tests call `legacy` only on the first release.
    commands: { place, ...((parts.hasLegacy ? { legacy } : {}) as { legacy: typeof legacy }) },
    internalCommands: { ring, mailed, ...(parts.hasLegacy && { legacyLater, legacyDone }) },
    queries: { view: query({ run: parts.view }) },
    effects: { ...(parts.hasMail && { mail }), ...(parts.hasLegacy && { fax }) },
    versions: parts.versions,
  });
  return { app };
}
type App = ReturnType<typeof release>['app'];

/** Starts the first release, and returns a function that upgrades it under calls with every kind of outcome. */
async function start() {
  const cluster = await startTestCluster(release());
  const { commands } = cluster.client().app<App>();
  let round = 0;
  const work = async (): Promise<void> => {
    round += 1;
    // Each key is used in two consecutive rounds, so that its stored outcome comes from another mix of releases.
    const calls = [1, 0, -1].flatMap((count) =>
      [null, `${count}/${round}`, `${count}/${round - 1}`].map((key) => commands.place(count, { idempotencyKey: key })),
    );
    await cluster.run(Promise.allSettled(calls));
  };
  await cluster.run(commands.legacy(100));
  await work();
  await cluster.run(commands.legacy(200));
  await cluster.advance(3000);
  return { cluster, upgrade: (changes: Parts) => cluster.upgrade(release(changes), work) };
}

function upgradesTo(...releases: readonly Parts[]): () => Promise<void> {
  return async () => {
    const { upgrade } = await start();
    for (const changes of releases) {
      await upgrade(changes);
    }
  };
}

const stopsMailing = { versions: { min: 1, max: 2 }, mails: (version: number) => version < 2 };

/** A test for each safe row, by the start of its text. */
const SAFE: Readonly<Record<string, () => Promise<void>>> = {
  Queries: upgradesTo({ view: (shop) => shop.orders }),
  Refactoring: upgradesTo({ order: (count) => ({ details: FROZEN, count }) }),
  'The wording and the fields': upgradesTo({
    response: (count) => ({ count, note: 'x'.repeat(70_000) }),
    refuse: () => reject({ code: 'NO_ROOM', status: 409, message: 'no room' }),
    fail() {
      throw Object.assign(new RangeError('negative'), { code: 'NEGATIVE' });
    },
  }),
  '`validate`': async () => {
    const plain = { initialState: () => ({ sum: 0 }), apply: (state: { sum: number }, n: number) => (state.sum += n) };
    const cluster = await startTestCluster(plain);
    await cluster.run(cluster.node(1).propose(-1));
    await cluster.upgrade({ ...plain, validate: (n) => n > 0 }, (node) => cluster.run(node.propose(1)));
  },
  'An input schema': upgradesTo({
    input: atLeast(1),
    periodMs: 700,
    mail: { run: () => assert.fail('the mail server is down'), maxAttempts: 2, backoffMs: 10 },
  }),
  'Removing a command or an effect': upgradesTo(
    { hasLegacy: false },
    { hasLegacy: false, ...stopsMailing },
    { hasLegacy: false, hasMail: false, mails: () => false, versions: { min: 2, max: 2 } },
  ),
  'A new release of Node.js or of a dependency': upgradesTo({ order: (count) => structuredClone(FIRST.order(count)) }),
  'Rolling back before': upgradesTo({ mails: stopsMailing.mails, response: String }, {}),
};

describe('upgrade accepts the safe row', () => {
  for (const [row, check] of Object.entries(SAFE)) {
    test(row, check);
  }

  test('and the table has no other', () => {
    const page = readFileSync(new URL('../../../../docs/reference/releases.md', import.meta.url), 'utf8');
    const rows = [...page.matchAll(/^\| (.+) \| safe\b/gm)].map(([, row = '']) => row);
    const tested = rows.map((row) => Object.keys(SAFE).find((start) => row.startsWith(start)) ?? row);
    assert.deepEqual(tested, Object.keys(SAFE));
  });
});

describe('upgrade refuses', () => {
  const UNSAFE: readonly (readonly [string, Parts, RegExp])[] = [
    ['another state', { order: (count) => ({ count }) }, /does not reproduce/],
    ['another state beside a removed command', { order: (count) => ({ count }), hasLegacy: false }, /not reproduce/],
    ['a rejection in place of an error', { fail: FIRST.refuse }, /the new release rejected, but node \d threw/],
    ['a value in place of a rejection', { refuse: () => ({ error: {} }) }, /returned a value, but node \d rejected/],
    ['a versions.min above the active version', { versions: { min: 2, max: 2 } }, /Keep min at 1/],
    ['other effects', { mails: () => false }, /an outcome of 'mail'/],
  ];
  for (const [change, changes, message] of UNSAFE) {
    test(change, () => assert.rejects(upgradesTo(changes), message));
  }

  test('the removal of a command whose timer is pending', async () => {
    const { cluster, upgrade } = await start();
    await cluster.run(cluster.node(1).commands.legacy(5000));
    await assert.rejects(upgrade({ hasLegacy: false }), /legacyLater/);
  });

  test('a rollback after the new version is active', async () => {
    const { upgrade } = await start();
    await upgrade({ versions: { min: 1, max: 2 } });
    await assert.rejects(upgrade({}), /version 2/);
  });
});
