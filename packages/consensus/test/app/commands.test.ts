import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  ApplyFailedError,
  ERROR_CODES,
  IndeterminateError,
  InvalidRequestError,
  NoSpaceError,
  StoppedError,
  startAutopilot,
} from 'zlayer-consensus';
import { type AppLimits, appBuilder, httpError, httpStatus, reject } from 'zlayer-consensus/app';
import { operationsService } from 'zlayer-consensus/operations';
import { startTestCluster } from 'zlayer-consensus-testing';
import { z } from 'zod';
import { SAMPLE_ERRORS } from '../../../../test/support/sample-errors.ts';
import { eventsOf, failureOf, sameType, startReleases, untyped } from './support.ts';

const { command, query, effect, define } = appBuilder(() => new Map<string, number>());

function bank(limits: AppLimits = {}) {
  let parses = 0;
  const trim = (name: string): string => {
    parses += 1;
    return name.trim();
  };
  const notify = effect({ run: () => undefined });
  const deposit = command({
    input: z.object({ account: z.string().transform(trim), cents: z.int().default(1) }),
    run(balances, { account, cents }) {
      balances.set(account, (balances.get(account) ?? 0) + cents);
      return balances.get(account) ?? 0;
    },
  });
  const withdraw = command({
    run(balances, { account, cents }: { account: string; cents: number }, context) {
      const balance = balances.get(account) ?? 0;
      context.schedule('refund', deposit, { account, cents }, { afterMs: 60_000 });
      context.emit(notify, undefined);
      if (balance < cents) {
        return reject({ code: 'NO_FUNDS', balance });
      }
      balances.set(account, balance - cents);
      return { balance: balance - cents };
    },
  });
  const crash = command({
    run(balances) {
      balances.set('crashes', (balances.get('crashes') ?? 0) + 1);
      throw new RangeError('a bug');
    },
  });
  const large = command({ run: (balances) => 'x'.repeat(70_000 * balances.set('large', 1).size) });
  const slow = command({ input: z.string().refine(async (text) => text !== ''), run: (_balances, text) => text });
  const balance = query({ input: z.string(), run: (balances, account) => balances.get(account) ?? 0 });
  const commands = { deposit, withdraw, crash, large, slow };
  return { app: define({ commands, queries: { balance }, effects: { notify }, ...limits }), parses: () => parses };
}

describe('commands and queries', () => {
  test('replace the untyped calls of the node', async () => {
    const node = (await startTestCluster({ app: bank().app, nodes: 1 })).node(1);
    type Untyped = 'propose' | 'clientWrite' | 'session' | 'query' | 'watchQuery' | 'onQuery';
    sameType<Extract<keyof typeof node, Untyped>, never>(true);
    assert.throws(() => untyped(node).onQuery(() => null), { name: 'TypeError', message: /add a query to the app/ });
    operationsService(node);
    startAutopilot(node, { voters: 1 })();
  });

  test('have their own input, result and error types', async () => {
    const cluster = await startTestCluster({ app: bank().app, nodes: 1 });
    const { commands, queries } = cluster.node(1);
    const deposited = await cluster.run(commands.deposit({ account: 'a' }));
    sameType<typeof deposited, { readonly ok: true; readonly value: number }>(true);
    const withdrawn = await cluster.run(commands.withdraw({ account: 'a', cents: 1 }));
    sameType<
      Extract<typeof withdrawn, { ok: false }>['error'],
      { readonly code: 'NO_FUNDS'; readonly balance: number }
    >(true);
    assert.ok(withdrawn.ok);
    sameType<typeof withdrawn.value.balance, number>(true);
    const balance = await cluster.run(queries.balance('a'));
    sameType<typeof balance, number>(true);
    assert.deepEqual([deposited.value, withdrawn.value, balance], [1, { balance: 0 }, 0]);
    // @ts-expect-error: the input has the wrong type
    assert.equal((await failureOf(queries.balance(1))).code, 'INVALID_REQUEST');
    // @ts-expect-error: a command must be synchronous
    assert.throws(() => command({ run: async () => 1 }), /neither async nor a generator/);
    // @ts-expect-error: a query cannot change the state
    query({ run: (balances) => balances.clear() });
    const count = command({ run: (_balances, by: number) => by });
    // @ts-expect-error: the timer's input has the wrong type
    command({ run: (_balances, _input, { schedule }) => schedule('key', count, 'one', { afterMs: 1 }) });
  });

  test('parse the input once, on the proposing node', async () => {
    const { app, parses } = bank();
    const cluster = await startTestCluster({ app });
    for (const id of cluster.ids) {
      assert.deepEqual(await cluster.run(cluster.node(id).commands.deposit({ account: ' a ' })), {
        ok: true,
        value: id,
      });
    }
    assert.deepEqual(await cluster.agreedState(), new Map([['a', 3]]));
    assert.equal(parses(), 3);
  });

  test('run an asynchronous check of zod once, and keep the order and the input of the calls', async () => {
    const checked: string[] = [];
    const slow = Promise.withResolvers<boolean>();
    const run = (balances: Map<string, number>, [name = '']: string[]) => void balances.set(name, 0);
    const isFree = (names: string[]) => {
      checked.push(...names);
      return slow.promise;
    };
    const app = define({
      commands: {
        waits: command({ input: z.array(z.string()).refine(isFree), run }),
        parsed: command({ input: z.custom<string[]>(), run }),
        plain: command({ run }),
      },
    });
    const cluster = await startTestCluster({ app, nodes: 1 });
    const { commands } = cluster.node(1);
    const waiting = commands.waits(['last']);
    const reused: string[] = [];
    const calls = (['parsed', 'plain', 'parsed', 'plain'] as const).map((name, position) => {
      reused[0] = `${position}`;
      return commands[name](reused, position === 0 ? { idempotencyKey: 'key' } : undefined);
    });
    await cluster.run(Promise.all(calls));
    slow.resolve(true);
    await cluster.run(waiting);
    assert.deepEqual([[...cluster.state(1).keys()], checked], [['0', '1', '2', '3', 'last'], ['last']]);
  });

  test('preserve shared references in their input, with and without options', async () => {
    const same = command({ run: (_balances, [a, b]: readonly object[]) => a === b && Object(a)['size'] === 1 });
    const cluster = await startTestCluster({ app: define({ commands: { same } }), nodes: 1 });
    const shared = { size: 1 };
    for (const options of [undefined, { timeoutMs: 1000 }]) {
      assert.equal((await cluster.run(cluster.node(1).commands.same([shared, shared], options))).value, true);
    }
  });

  test('append nothing for an invalid input, and report its issues', async () => {
    const cluster = await startTestCluster({ app: bank().app, nodes: 1 });
    const node = await cluster.leader();
    assert.equal((await cluster.run(node.commands.slow('text'))).value, 'text');
    const before = node.metrics().lastLogIndex;
    const error = await failureOf(node.commands.deposit({ account: 'a', cents: 0.5 }));
    assert.ok(error instanceof InvalidRequestError);
    assert.match(JSON.stringify(error.thrown.fields), /^\{"issues":\[\{"path":"cents","message":".+"\}\]\}$/);
    assert.equal((await failureOf(node.commands.slow(''))).code, 'INVALID_REQUEST');
    for (const request of [{ command: 'unknown' }, { system: 'unknown' }, { system: undefined, command: 'slow' }, 1]) {
      assert.equal((await cluster.run(failureOf(untyped(node).propose(request)))).code, 'INVALID_REQUEST');
    }
    await assert.rejects(node.commands.slow('text', { idempotencyKey: '' }), /idempotencyKey must be/);
    assert.equal(node.metrics().lastLogIndex, before);
  });

  test('return a rejection with its fields, without an event, timers or effects', async () => {
    const cluster = await startTestCluster({ app: bank().app, nodes: 1 });
    const node = cluster.node(1);
    const failures = eventsOf(node, 'request-failed');
    const result = await cluster.run(node.commands.withdraw({ account: 'a', cents: 5 }));
    assert.deepEqual(result, { ok: false, error: { code: 'NO_FUNDS', balance: 0 } });
    const effects = [{ name: 'notify', pending: 0, failing: 0, dead: 0 }];
    assert.deepEqual(node.metrics().app, {
      pendingTimers: 0,
      nextTimerMs: null,
      nextTimerHasGrace: false,
      failingTimer: null,
      nextEffectMs: null,
      nextKeyExpiryMs: null,
      hold: null,
      effects,
    });
    assert.deepEqual(failures, []);
  });

  test('are applied once after a long time without a leader', async () => {
    const cluster = await startTestCluster({ app: bank().app });
    const leader = await cluster.leader();
    for (const id of cluster.ids) {
      cluster.partition([id]);
    }
    const calls = cluster.ids.map((id) => cluster.node(id).commands.deposit({ account: 'a' }, { timeoutMs: 60_000 }));
    await cluster.advance(20_000);
    assert.equal(leader.leaderId(), null);
    cluster.heal();
    assert.deepEqual((await cluster.run(Promise.all(calls))).map(({ value }) => value).sort(), [1, 2, 3]);
  });

  test('stop a node whose release lacks them, which catches up after its upgrade', async () => {
    const [current, old] = [bank().app, define({ commands: {} })];
    let next: typeof current | typeof old = current;
    const cluster = await startTestCluster({ app: { instantiate: (host) => next.instantiate(host) } });
    const leader = await cluster.leader();
    const id = (leader.nodeId % 3) + 1;
    cluster.crash(id);
    next = old;
    const { signal } = await cluster.restart(id);
    await cluster.run(untyped(leader).propose({ command: 'deposit', input: { account: 'a', cents: 1 } }));
    await cluster.until(() => signal.aborted);
    assert.match(signal.reason.message, /the command 'deposit', which this release does not define/);
    cluster.crash(id);
    next = current;
    await cluster.restart(id);
    assert.deepEqual(await cluster.agreedState(), new Map([['a', 1]]));
  });

  test('wait for their request version', async () => {
    const release = (max: number) =>
      define({ commands: { next: command({ run: () => max, sinceVersion: max }) }, versions: { min: 1, max } });
    let starts = 0;
    const cluster = await startTestCluster({
      app: { instantiate: (host) => release(++starts === 1 ? 1 : 2).instantiate(host) },
    });
    assert.equal((await failureOf(cluster.node(2).commands.next())).code, 'BUSY');
    cluster.crash(1);
    await cluster.restart(1);
    await cluster.until(() => cluster.node(2).requestVersion() === 2);
    assert.equal((await cluster.run(cluster.node(2).commands.next())).value, 2);
  });

  test('are checked when they are defined', () => {
    const noop = command({ run: () => undefined });
    assert.throws(() => define({ commands: { toString: noop } }), /not a valid command name/);
    assert.throws(() => define({ commands: { a: noop, b: noop } }), /must have one name/);
    const orphan = effect({ run: () => undefined, onResult: command({ run: (_state, _input: unknown) => 1 }) });
    assert.throws(() => define({ commands: {}, effects: { orphan } }), /not part of the application/);
    assert.throws(() => appBuilder().define({ commands: {} }).instantiate(), /no initial state/);
  });
});

describe('an idempotency key', () => {
  const once = { idempotencyKey: 'key' };

  test('makes calls on different nodes count once, also after a snapshot and a restart', async () => {
    const cluster = await startTestCluster({ app: bank().app });
    const deposit = (id: number) => cluster.node(id).commands.deposit({ account: 'a' }, once);
    assert.deepEqual(
      (await cluster.run(Promise.all(cluster.ids.map(deposit)))).map(({ value }) => value),
      [1, 1, 1],
    );
    await cluster.run(cluster.node(1).raft.trigger().snapshot());
    cluster.crash(1);
    await cluster.restart(1);
    await cluster.leader();
    assert.equal((await cluster.run(deposit(1))).value, 1);
    assert.deepEqual(await cluster.agreedState(), new Map([['a', 1]]));
  });

  test('works with an input that is a class instance until it is parsed', async () => {
    class Params {
      account = 'a';
    }
    const cluster = await startTestCluster({ app: bank().app, nodes: 1 });
    const deposit = (input: Params) => cluster.run(cluster.node(1).commands.deposit(input, once));
    assert.deepEqual([(await deposit(new Params())).value, (await deposit(new Params())).value], [1, 1]);
    assert.equal((await failureOf(deposit(Object.assign(new Params(), { account: 'b' })))).code, 'INVALID_REQUEST');
  });

  test('compares the content of inputs, whatever their order and class', async () => {
    class Money {
      readonly currency = 'EUR';
      readonly #cents: number;
      constructor(cents: number) {
        this.#cents = cents;
      }
      toString(): string {
        return `${this.#cents}`;
      }
    }
    class Price extends Money {}
    class Fields {
      readonly a = 1;
    }
    const priced = (cents: number) => ({ toString: () => `${cents}` });
    const withSymbol = (cents: number) => ({ [Symbol.toPrimitive]: () => `${cents}` });
    const form = (...values: (string | Blob)[]): FormData => {
      const data = new FormData();
      for (const value of values) {
        data.append('a', value);
      }
      return data;
    };
    const cycle = (name: string): { all: Set<unknown> } =>
      Object.assign(Object.create(null), { name }, { all: new Set() });
    const [loop, sameLoop, otherLoop] = ['a', 'a', 'b'].map(cycle).map((each) => each.all.add(each));
    const shared = { a: 1 };
    const inputs: readonly (readonly [first: unknown, same: unknown, other: unknown])[] = [
      [
        { a: 1, b: { c: 2, d: 3 } },
        { b: { d: 3, c: 2 }, a: 1 },
        { a: 1, b: { c: 3, d: 2 } },
      ],
      [
        [shared, shared],
        [{ a: 1 }, { a: 1 }],
        [{ a: '1' }, { a: 1 }],
      ],
      [['a,b'], ['a,b'], ['a', 'b']],
      [['a'], ['a'], { 0: 'a', length: 1 }],
      [{ a: 1 }, new Fields(), { a: 2 }],
      [priced(5), priced(5), priced(500)],
      [loop, sameLoop, otherLoop],
      [new URLSearchParams('a=1&b=2'), new URLSearchParams('b=2&a=1'), new URLSearchParams('a=100&b=2')],
      [form('1', '2'), form('1', '2'), form('2', '1')],
      [form(new Blob(['1'])), form(new Blob(['1'])), form(new Blob(['12']))],
      [new Money(5), new Money(5), new Money(500)],
      [new Price(5), new Price(5), new Price(500)],
      [withSymbol(5), withSymbol(5), withSymbol(500)],
      [new Map([[1n, new Date(1)]]), new Map([[1n, new Date(1)]]), new Map([[1n, new Date(2)]])],
      [Uint8Array.of(1), Buffer.of(1), Int8Array.of(1)],
    ];
    const input = z
      .unknown()
      .transform((given) => (given instanceof FormData ? Object(given.get('a'))['size'] : `${given}`));
    const count = command({ input, run: (calls) => calls.set(`${calls.size}`, 1).size });
    const cluster = await startTestCluster({ app: define({ commands: { count } }), nodes: 1 });
    for (const [position, [first, same, other]] of inputs.entries()) {
      const call = (given: unknown) =>
        cluster.run(cluster.node(1).commands.count(given, { idempotencyKey: `${position}` }));
      assert.deepEqual([(await call(first)).value, (await call(same)).value], [position + 1, position + 1]);
      assert.match((await failureOf(call(other))).message, /different input/, `input ${position}`);
    }
  });

  test('recognizes a URL as the same input, although the schema adds a new ID each time', async () => {
    let lastId = 0;
    const input = z.instanceof(URL).transform(({ href }) => ({ href, id: ++lastId }));
    const visit = command({ input, run: (_balances, { id }) => id });
    const cluster = await startTestCluster({ app: define({ commands: { visit } }), nodes: 1 });
    const call = (href: string) => cluster.run(cluster.node(1).commands.visit(new URL(href), once));
    assert.deepEqual([(await call('http://a')).value, (await call('http://a')).value], [1, 1]);
    assert.match((await failureOf(call('http://b'))).message, /different input/);
  });

  test('recognizes an input by the fingerprint that release 0.9.0 has stored', async () => {
    const count = command({ run: (calls, _input: object) => calls.set(`${calls.size}`, 1).size });
    const cluster = await startTestCluster({ app: define({ commands: { count } }), nodes: 1 });
    const input = { short: [1, 'a'], long: ['x'.repeat(300)] };
    const idempotency = { key: 'count/key', fingerprint: 'vxAagmiMNTQ4JlzyV7ifJ72p', retentionMs: 60_000, maxKeys: 10 };
    await cluster.run(untyped(cluster.node(1)).propose({ command: 'count', input, idempotency }));
    assert.equal((await cluster.run(cluster.node(1).commands.count(input, once))).value, 1);
  });

  test('gets its first outcome from a release that would refuse the call', async () => {
    const notify = effect({ run: () => new Promise(() => undefined) });
    const release = (maxCents: number, limits: AppLimits = {}) => {
      const pay = command({
        input: z.int().max(maxCents),
        run: (_balances, cents, { emit }) => emit(notify, undefined) && cents,
      });
      return define({ commands: { pay }, effects: { notify }, ...limits });
    };
    const { cluster, deploy } = await startReleases(release(1000), 1);
    const pay = (cents: number, options = once) => cluster.run(cluster.node(1).commands.pay(cents, options));
    await pay(500);
    await deploy(1, release(100));
    assert.equal((await pay(500)).value, 500);
    assert.match((await failureOf(pay(600))).message, /does not match its schema/);
    assert.match((await failureOf(pay(500, { idempotencyKey: 'other' }))).message, /does not match its schema/);
    await deploy(1, release(1000, { maxEffects: 1 }));
    assert.equal((await pay(500)).value, 500);
    assert.equal((await failureOf(pay(500, { idempotencyKey: 'other' }))).code, 'BUSY');
  });

  test('repeats rejections and failures, and refuses another input', async () => {
    const cluster = await startTestCluster({ app: bank().app, nodes: 1 });
    const { commands } = cluster.node(1);
    const first = await cluster.run(commands.withdraw({ account: 'a', cents: 1 }, once));
    await cluster.run(commands.deposit({ account: 'a' }, once));
    assert.deepEqual(await cluster.run(commands.withdraw({ account: 'a', cents: 1 }, once)), first);
    const reused = await cluster.run(failureOf(commands.deposit({ account: 'b' }, once)));
    assert.match(reused.message, /already used with a different input/);
    const thrown = await cluster.run(failureOf(commands.crash(undefined, once)));
    assert.deepEqual((await cluster.run(failureOf(commands.crash(undefined, once)))).toJSON(), thrown.toJSON());
    await cluster.run(commands.large(undefined, once));
    const lost = await cluster.run(failureOf(commands.large(undefined, once)));
    assert.ok(lost instanceof IndeterminateError && lost.isApplied);
    assert.deepEqual(Object.fromEntries(cluster.state(1)), { a: 1, large: 1 });
  });

  test('is forgotten after keyRetentionMs, or when maxKeys newer ones exist', async () => {
    const cluster = await startTestCluster({ app: bank({ keyRetentionMs: 5000, maxKeys: 2 }).app, nodes: 1 });
    const values: number[] = [];
    for (const idempotencyKey of ['a', 'b', 'a', 'c', 'b', 'a', 'wait', 'a']) {
      await cluster.advance(idempotencyKey === 'wait' ? 5000 : 10);
      if (idempotencyKey === 'wait') {
        continue;
      }
      values.push((await cluster.run(cluster.node(1).commands.deposit({ account: 'a' }, { idempotencyKey }))).value);
    }
    assert.deepEqual(values, [1, 2, 1, 3, 2, 4, 5]);
  });
});

describe('httpStatus', () => {
  const applyFailure = (fields: Record<string, string | number>, name = 'Error') =>
    new ApplyFailedError({ term: 1, index: 1 }, true, { name, message: '', fields });

  test('maps results, business errors and thrown errors', () => {
    const outcomes = [
      [{ ok: true, value: 1 }, 200],
      [{ ok: false, error: { code: 'A' } }, 422],
      [{ ok: false, error: { code: 'A', ok: true } }, 422],
      [{ code: 'A', status: 429 }, 429],
      [{ code: 'A', status: 599 }, 599],
      [{ code: 'A', status: '404' }, 422],
      [{ code: 'A', status: 200 }, 422],
      [new InvalidRequestError({ name: 'Error', message: '', fields: {} }), 400],
      [new IndeterminateError('reason'), 504],
      [applyFailure({ code: 'DUPLICATE_KEY' }), 409],
      [applyFailure({ status: 404 }), 500],
      [new NoSpaceError([1], 1), 507],
      [SAMPLE_ERRORS.UNAUTHENTICATED(), 500],
      [Object.assign(new Error('of a framework'), { statusCode: 415 }), 415],
      [Object.assign(new Error('of the system'), { code: 'ENOENT' }), 500],
      [new Error('of a handler', { cause: new StoppedError(null, '') }), 500],
      [Object.assign(new Error('of another library'), { code: 'TIMEOUT' }), 500],
      [Object.assign(new Error('of Drizzle, without a cause'), { query: '', params: [] }), 500],
      [undefined, 500],
    ] as const;
    assert.deepEqual(
      outcomes.map(([outcome]) => httpStatus(outcome)),
      outcomes.map(([, status]) => status),
    );
  });

  test("blames the caller for a table's refusal, but not for an application's error with the same code", () => {
    for (const [code, status] of [
      ['INVALID_KEY', 400],
      ['TOO_MANY_CHANGES', 413],
    ] as const) {
      const refusal = applyFailure({ code, status }, 'RangeError');
      assert.deepEqual([httpStatus(refusal), httpError(refusal).error], [status, { code }]);
      for (const own of [
        applyFailure({ code }),
        applyFailure({ code, status }),
        applyFailure({ code }, 'RangeError'),
      ]) {
        assert.deepEqual([httpStatus(own), httpError(own).error.code], [500, 'APPLY_FAILED']);
      }
    }
  });

  test('returns 503 only if the request was not applied', () => {
    // Safe: these are the keys of the table.
    for (const code of Object.keys(ERROR_CODES) as (keyof typeof ERROR_CODES)[]) {
      const status = httpStatus(SAMPLE_ERRORS[code]());
      assert.ok(status >= 400 && (status !== 503 || ERROR_CODES[code] === 'safe' || code === 'NO_CLUSTER'), code);
    }
  });
});
