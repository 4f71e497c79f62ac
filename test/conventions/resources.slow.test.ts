/**
 * Checks that nothing remains of a service or client after it was closed. These tests count the resources of the
 * process, so they cannot share it with others.
 */
import assert from 'node:assert/strict';
import { createHook } from 'node:async_hooks';
import { getEventListeners } from 'node:events';
import { existsSync, readdirSync, readlinkSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { MemoryStore } from '../../packages/sqlite/test/backup/support.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type Calls, CLIENTS, type Setting, STARTERS } from './subjects.ts';

interface Timer {
  readonly origin: string;
  readonly timeout: NodeJS.Timeout;
}

const DESCRIPTORS = '/proc/self/fd';
const ON_LINUX = { skip: !existsSync(DESCRIPTORS) };

async function newSetting(): Promise<Setting> {
  const [address = ''] = await freeAddresses(1);
  return { directory: join(temporaryDirectory(), 'data'), address, logger: SILENT_LOGGER };
}

function targetOf(descriptor: string): string {
  try {
    return readlinkSync(join(DESCRIPTORS, descriptor));
  } catch (error) {
    // The descriptor was closed after the listing, as that of the listing itself always is.
    assert.equal(Object(error).code, 'ENOENT');
    return '';
  }
}

/**
 * Waits until the hook of `recordTimers` has seen the timers that were cancelled so far. Node.js reports them when it
 * next begins to run immediate callbacks. One wait is too few if it has just begun, as after the exit of a worker.
 */
async function untilCancellationsReported(): Promise<void> {
  await setImmediate();
  await setImmediate();
}

/** Records the timers that our packages set in this thread. Returns a function that lists those that are pending. */
function recordTimers(t: TestContext): () => Timer[] {
  const pending = new Map<number, Timer>();
  const hook = createHook({
    init(id, type, _trigger, resource) {
      const origin = type === 'Timeout' ? `${new Error('a timer is pending').stack}` : '';
      if (origin.includes('/packages/')) {
        // Safe: the resource of this type is a `Timeout`.
        pending.set(id, { origin, timeout: resource as NodeJS.Timeout });
      }
    },
    destroy: (id) => void pending.delete(id),
  }).enable();
  t.after(() => hook.disable());
  return () => [...pending.values()];
}

/** Returns a function that fails if the process then has a resource that it does not have now. */
function watchResources(t: TestContext, { directory }: Setting): () => Promise<void> {
  const ownFolder = basename(dirname(directory));
  const pendingTimers = recordTimers(t);
  const openFiles = (name: string) =>
    readdirSync(DESCRIPTORS)
      .map(targetOf)
      .filter((target) => target.includes(name));
  const listeners = () => process.eventNames().map((name) => [name, process.listenerCount(name)]);
  const before = { sockets: openFiles('socket:'), listeners: listeners() };
  return async () => {
    assert.deepEqual([openFiles(ownFolder), listeners()], [[], before.listeners]);
    await untilCancellationsReported();
    const keepingAlive = pendingTimers().filter(({ timeout }) => timeout.hasRef());
    assert.deepEqual(keepingAlive, []);
    // A socket closes asynchronously. A background timer may fire once more, but must not be set again.
    const newSockets = () => openFiles('socket:').filter((socket) => !before.sockets.includes(socket));
    await t.waitFor(() => assert.deepEqual([newSockets(), pendingTimers()], [[], []]), { timeout: 20_000 });
  };
}

/** Makes every call, and starts every watch. `ended` resolves when the watches have ended. */
async function use({ calls, watches = {} }: Calls, signal: AbortSignal): Promise<{ ended: Promise<unknown> }> {
  const consume = async (results: AsyncIterable<unknown>): Promise<void> => {
    for await (const _result of results) {
      // Only the end of the watch matters.
    }
  };
  const ended = Promise.all(Object.values(watches).map((watch) => consume(watch({ signal }))));
  for (const call of Object.values(calls)) {
    await call();
  }
  return { ended };
}

for (const [title, start] of Object.entries(STARTERS)) {
  test(`${title} leaves no file, socket, timer or listener after a shutdown`, ON_LINUX, async (t) => {
    const { signal } = new AbortController();
    const setting = await newSetting();
    const assertReleased = watchResources(t, setting);
    const running = await start({ ...setting, signal }, {});
    const { ended } = await use(running, signal).finally(() => running.service.shutdown());
    await ended;
    await assertReleased();
    assert.deepEqual(getEventListeners(signal, 'abort'), []);
  });
}

for (const [name, connect] of Object.entries(CLIENTS)) {
  test(`${name} leaves no file, socket, timer or listener after it was closed`, ON_LINUX, async (t) => {
    const { signal } = new AbortController();
    const setting = await newSetting();
    const assertReleased = watchResources(t, setting);
    const connected = await connect(setting, {});
    const { ended } = await use(connected, signal)
      .finally(() => connected.client.close())
      .finally(() => connected.service?.shutdown());
    await ended;
    await assertReleased();
    assert.deepEqual(getEventListeners(signal, 'abort'), []);
  });
}

test('a backup store that hangs does not keep the process alive after the database was closed', async (t) => {
  const pendingTimers = recordTimers(t);
  const store = new MemoryStore();
  const start = STARTERS['openDatabase'] ?? assert.fail();
  const { service, calls } = await start(await newSetting(), { backup: { store }, config: { handoverTimeoutMs: 10 } });
  store.before = () => new Promise(() => undefined);
  await calls['run']?.();
  await assert.rejects(service.shutdown(), /may lack the latest transactions/);
  await untilCancellationsReported();
  assert.deepEqual(
    pendingTimers().filter(({ timeout }) => timeout.hasRef()),
    [],
  );
});
