/** Runs the rules of docs/reference/conventions.md over every way to start something, and over every client. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, globSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { ConsensusError, type ConsensusNode } from 'zlayer-consensus';
import { operationsService, registerMetrics, reportMetrics, traceRequests } from 'zlayer-consensus/operations';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { type Calls, CLIENTS, EXEMPT, FUNCTIONS, PACKAGES, type Setting, STARTERS } from './subjects.ts';

const ROOT = join(import.meta.dirname, '../..');
const SERVICE_PROCESS = join(import.meta.dirname, 'service-process.ts');
/** The conventions apply to the API for applications, not to the entry points for our own packages. */
const API_REPORTS = globSync('packages/*/api/*.api.md', { cwd: ROOT }).map((path) =>
  readFileSync(join(ROOT, path), 'utf8'),
);

/** Only a JavaScript caller can pass this. */
const MISSPELLED = { timeoutMS: 1 } as never;

async function newSetting(): Promise<Setting & { readonly lines: readonly string[] }> {
  const [address = ''] = await freeAddresses(1);
  const lines: string[] = [];
  const write = (_fields: object, message: string): void => void lines.push(message);
  const logger = { debug: write, info: write, warn: write, error: write };
  const setting = { directory: join(temporaryDirectory(), 'data'), address, logger };
  return Object.defineProperty({ ...setting, lines }, 'lines', { enumerable: false });
}

async function collect<T>(values: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const value of values) {
    all.push(value);
  }
  return all;
}

function nameOf(title: string): string {
  return title.replace(/,.*/, '');
}

async function assertRejectsMisspelling(name: string, call: () => unknown): Promise<void> {
  const message = new RegExp(`^${name} has no option 'timeoutMS'; valid options are \\w+`);
  await assert.rejects(async () => await call(), { name: 'TypeError', message });
}

/** Starts each watch, and resolves with how it ends: with `'ended'`, or with what it throws. */
function watchAll({ watches = {} }: Calls, options: { signal?: AbortSignal } = {}): Promise<[string, unknown][]> {
  const follow = async (results: AsyncIterable<unknown>): Promise<string> => {
    await collect(results);
    return 'ended';
  };
  return Promise.all(
    Object.entries(watches).map(async ([name, watch]): Promise<[string, unknown]> => {
      return [name, await follow(watch(options)).catch((error: unknown) => error)];
    }),
  );
}

async function assertCallsSucceed({ calls }: Calls): Promise<void> {
  for (const call of Object.values(calls)) {
    await call();
  }
}

/** Also tries to start each watch. */
async function assertCallsFail({ calls, watches = {} }: Calls, code: string): Promise<void> {
  const starts = Object.entries(watches).map(
    ([name, watch]) => [name, () => watch({})[Symbol.asyncIterator]().next()] as const,
  );
  for (const [name, call] of [...Object.entries(calls), ...starts]) {
    await assert.rejects(
      async () => await call(),
      (error) => ConsensusError.is(error) && error.code === code && error.retry === 'safe',
      `${name} must fail with ${code}`,
    );
  }
}

async function assertWatchRules(subject: Calls): Promise<void> {
  const controller = new AbortController();
  const endings = watchAll(subject, { signal: controller.signal });
  await assertCallsSucceed({ calls: { ...subject.calls, run: () => undefined } });
  const reason = new Error('the caller has left');
  controller.abort(reason);
  for (const [name, ending] of [...(await endings), ...(await watchAll(subject, { signal: controller.signal }))]) {
    assert.equal(ending, reason, name);
  }
  for (const watch of Object.values(subject.watches ?? {})) {
    assert.throws(() => watch(MISSPELLED), /has no option 'timeoutMS'/);
  }
}

for (const [title, starter] of Object.entries(STARTERS)) {
  const start = async (t: TestContext) => {
    const setting = await newSetting();
    const running = await starter(setting, {});
    t.after(() => running.service.shutdown());
    return { ...running, setting };
  };

  describe(title, () => {
    test('has a node with synchronous health and metrics, and writes to the logger', async (t) => {
      const { node, setting } = await start(t);
      await until(() => node.health().ready);
      assert.deepEqual([node.isLeader(), node.leaderId(), node.address], [true, node.nodeId, setting.address]);
      assert.deepEqual([node.voterIds(), node.learnerIds()], [[node.nodeId], []]);
      assert.equal(node.metrics().membership.membership.nodes.size, 1);
      await assert.rejects(node.removeMember(node.nodeId), { code: 'MEMBERSHIP' });
      await assert.rejects(node.transferLeadership(null, MISSPELLED), /has no option 'timeoutMS'/);
      assert.notDeepEqual(setting.lines, []);
    });

    test('aborts its signal, ends its watches and rejects calls with STOPPED after `await using`', async (t) => {
      const running = await start(t);
      const { service, node } = running;
      await assertCallsSucceed(running);
      const [endings, events] = [watchAll(running), collect(node.events())];
      assert.equal(service.signal.aborted, false);
      await service[Symbol.asyncDispose]();
      assert.deepEqual([service.signal.reason.code, node.signal.reason.code], ['STOPPED', 'STOPPED']);
      for (const [name, ending] of await endings) {
        assert.equal(ending, 'ended', name);
      }
      assert.deepEqual((await events).at(-1), { type: 'stopped', error: null });
      await assertCallsFail(running, 'STOPPED');
      assert.deepEqual([node.health().ready, node.health().reasons[0]?.code], [false, 'STOPPED']);
      assert.deepEqual([node.metrics().stopped?.code, node.isLeader()], ['STOPPED', false]);
      await service.shutdown();
    });

    test('aborts its signal and fails its watches and calls with FATAL if the node fails', async (t) => {
      const running = await start(t);
      const { service, node, setting } = running;
      t.after(() => {
        process.exitCode = undefined;
      });
      const endings = watchAll(running);
      const stopped = once(service.signal, 'abort');
      rmSync(join(setting.directory, 'log'), { recursive: true });
      await stopped;
      assert.equal(service.signal.reason.code, 'FATAL');
      for (const [name, ending] of await endings) {
        assert.equal(Object(ending).code, 'FATAL', name);
      }
      await assertCallsFail({ calls: running.calls }, 'FATAL');
      assert.deepEqual([node.health().reasons[0]?.code, node.metrics().stopped?.code], ['FATAL', 'FATAL']);
    });

    test('has watches that throw the reason of their signal', async (t) => await assertWatchRules(await start(t)));

    test('rejects an unknown option, an invalid value and an aborted signal before it creates anything', async () => {
      const setting = await newSetting();
      await assertRejectsMisspelling(nameOf(title), () => starter(setting, MISSPELLED));
      const message = new RegExp(`^${nameOf(title)}: groupReadable must be true or false`);
      await assert.rejects(starter(setting, { groupReadable: 'no' }), { name: 'TypeError', message });
      const reason = new Error('the caller has left');
      await assert.rejects(starter({ ...setting, signal: AbortSignal.abort(reason) }, {}), reason);
      assert.equal(existsSync(setting.directory), false);
    });

    const skip = title === 'startEtcd' && 'like etcd, it has a default directory';
    test('refuses a directory that is omitted, undefined or empty', { skip }, async () => {
      const { directory: _, ...setting } = await newSetting();
      // A database is a file, so only the others name `null`.
      const expected =
        nameOf(title) === 'openDatabase' ? 'a non-empty string' : '.*null to keep the data only in memory';
      const message = new RegExp(`^${nameOf(title)}: directory must be ${expected}`);
      for (const extra of [{}, { directory: undefined }, { directory: '' }]) {
        await assert.rejects(starter(Object(setting), extra), { name: 'TypeError', message });
      }
    });

    test('is shut down by stopOnSignals, which also ends the process after a fatal error', async (t) => {
      const { directory, address } = await newSetting();
      const launch = async (): Promise<NodeProcess> => {
        const child = new NodeProcess(t, [SERVICE_PROCESS, title, directory, address]);
        assert.deepEqual([await child.nextLine(), await child.nextLine()], ['starting', 'started']);
        return child;
      };
      const first = await launch();
      await first.kill('SIGTERM');
      assert.deepEqual([await first.nextLine(), await first.exit], ['STOPPED', [null, 'SIGTERM']]);
      const second = await launch();
      rmSync(join(directory, 'log'), { recursive: true });
      assert.deepEqual([await second.nextLine(), await second.exit], ['FATAL', [1, null]]);
    });

    test('lets a signal end a first start that waits for its peers', async (t) => {
      const { directory, address } = await newSetting();
      const [absent] = await freeAddresses(1);
      const initialCluster = { default: `http://${address}`, absent: `http://${absent}` };
      const extra = title === 'startEtcd' ? { initialCluster } : { peers: [address, absent] };
      const child = new NodeProcess(t, [SERVICE_PROCESS, title, directory, address, JSON.stringify(extra)]);
      assert.equal(await child.nextLine(), 'starting');
      await until(() => existsSync(join(directory, 'log')));
      await child.kill('SIGTERM');
      assert.deepEqual(await child.exit, [null, 'SIGTERM']);
    });

    test('has a node that monitoring accepts, or rejects with advice', async (t) => {
      const { node } = await start(t);
      if ('raft' in node) {
        registerMetrics(node, { getSingleMetric: () => undefined, registerMetric: () => undefined } as never)();
        return;
      }
      // The casts imitate a caller without type checks.
      const proxy = node as ConsensusNode<unknown, unknown>;
      for (const use of [registerMetrics, reportMetrics, traceRequests, operationsService]) {
        assert.throws(() => use(proxy, {} as never), { name: 'TypeError', message: /\/raft\/metrics/ }, use.name);
      }
      assert.equal('propose' in node, false);
    });
  });
}

for (const [name, connectTo] of Object.entries(CLIENTS)) {
  const connect = async (t: TestContext) => {
    const connected = await connectTo(await newSetting(), {});
    t.after(() => connected.client.close().then(() => connected.service?.shutdown()));
    return connected;
  };

  describe(name, () => {
    test('ends its watches and rejects calls with STOPPED after `await using`', async (t) => {
      const connected = await connect(t);
      await assertCallsSucceed(connected);
      const endings = watchAll(connected);
      await connected.client[Symbol.asyncDispose]();
      for (const [watch, ending] of await endings) {
        assert.equal(ending, 'ended', watch);
      }
      await assertCallsFail(connected, 'STOPPED');
    });

    test('has watches that throw the reason of their signal', async (t) => await assertWatchRules(await connect(t)));

    test('rejects an unknown option', async () => {
      await assertRejectsMisspelling(name, async () => await connectTo(await newSetting(), MISSPELLED));
    });
  });
}

for (const [name, call] of Object.entries(FUNCTIONS)) {
  test(`${name} rejects an unknown option`, () => assertRejectsMisspelling(name, () => call(MISSPELLED)));
}

describe('the tables', () => {
  test('cover every package that has an API', () => {
    const folders = globSync('packages/*/api', { cwd: ROOT }).map((path) => path.split(/[/\\]/)[1]);
    assert.deepEqual(folders.toSorted(), PACKAGES);
  });

  test('cover every public function and class that takes options, and every client', () => {
    const known = new Set([STARTERS, CLIENTS, FUNCTIONS, EXEMPT].flatMap(Object.keys));
    const patterns = [
      /^export function (\w+).*Options\b/gm,
      /^export class (\w+)(?:(?!^}).)*?^ {4}constructor\([^\n]*Options\b/gms,
    ];
    const names = (pattern: RegExp): string[] =>
      API_REPORTS.flatMap((report) => Array.from(report.matchAll(pattern), ([, name = '']) => name));
    assert.deepEqual(
      patterns.flatMap(names).filter((name) => !known.has(name)),
      [],
    );
    assert.deepEqual(
      names(/^export class (\w+Client)\b/gm).toSorted(),
      Object.keys(CLIENTS)
        .filter((name) => name.endsWith('Client'))
        .toSorted(),
    );
  });
});

describe('the public API', () => {
  test('has one base class for errors', () => {
    const bases = API_REPORTS.flatMap((report) => [
      ...report.matchAll(/^export (?:abstract )?class (\w+) extends Error\b/gm),
    ]);
    // A duplicate is thrown inside a command, like an error of the application. Its caller gets `APPLY_FAILED`.
    // An effect throws an `EffectError` to the library.
    assert.deepEqual(bases.map(([, name]) => name).toSorted(), ['ConsensusError', 'DuplicateKeyError', 'EffectError']);
  });

  test('names the limits among its options maxX', () => {
    const pattern = /^export interface \w*Options\b(?:(?!^}).)*?readonly (\w+Max)\b/gms;
    const options = API_REPORTS.flatMap((report) => [...report.matchAll(pattern)]);
    assert.deepEqual(
      options.map(([, name]) => name),
      [],
    );
  });
});
