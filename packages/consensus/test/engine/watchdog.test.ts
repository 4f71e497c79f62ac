import assert from 'node:assert/strict';
import { test } from 'node:test';
import { storageTimeoutError } from '../../src/engine/storage-timeout.ts';
import { Watchdog } from '../../src/engine/watchdog.ts';
import { fakeEnvironment } from '../support/fake-environment.ts';
import { RecordingObserver } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';

const TIMED_OUT = String(storageTimeoutError('write the log', 2000));

function makeKit() {
  const time = new FakeTime();
  const observer = new RecordingObserver();
  const kit = {
    time,
    observer,
    writeMs: null as number | null,
    applyMs: null as number | null,
    slow: [] as string[],
    hangs: [] as number[],
    lost: [] as string[],
    afterLost: (): void => undefined,
  };
  const config = { heartbeatIntervalMs: 50, electionTimeoutMaxMs: 600, storageTimeoutMs: 2000 };
  const fail = (error: unknown): void => {
    kit.lost.push(String(error));
    kit.afterLost();
  };
  const env = fakeEnvironment(time, { config, observer, fail });
  env.events.listen((event) => event.type === 'slow' && kit.slow.push(`${event.what} ${event.ms}`));
  const applyQueue = {
    get startedMs() {
      return kit.applyMs;
    },
  };
  const watchdog = new Watchdog(env, {
    group: { applyQueue, stepDown: () => kit.hangs.push(time.nowMs()) },
    persister: {
      get oldestWriteMs() {
        return kit.writeMs;
      },
    },
    builder: { isBuilding: false },
    nextIntervalMs: () => env.config.heartbeatIntervalMs,
  });
  watchdog.start(() => watchdog.reportDelays());
  return Object.assign(kit, { watchdog });
}

test('reports nothing on a healthy node', async () => {
  const { time, slow, hangs, observer } = makeKit();
  await time.advance(1000);
  assert.deepEqual([slow, hangs], [[], []]);
  assert.equal(observer.values.get('event-loop.late.ms')?.length, 20);
});

test('reports a write that takes longer than an interval until it finishes', async () => {
  const kit = makeKit();
  kit.writeMs = 0;
  await kit.time.advance(150);
  kit.writeMs = null;
  await kit.time.advance(200);
  assert.deepEqual([kit.slow, kit.hangs], [['disk 100', 'disk 150'], []]);
});

test('reports a hang when a write is pending for an election timeout', async () => {
  const kit = makeKit();
  kit.writeMs = 0;
  await kit.time.advance(600);
  assert.deepEqual(kit.hangs, []);
  await kit.time.advance(100);
  assert.deepEqual(kit.hangs, [650, 700]);
});

test('times out a write after storageTimeoutMs, not counting time in which the process was suspended', async () => {
  const kit = makeKit();
  kit.writeMs = 0;
  kit.time.spend(60_000);
  await kit.time.advance(1900);
  assert.deepEqual(kit.lost, []);
  await kit.time.advance(200);
  assert.equal(kit.lost[0], TIMED_OUT);
});

test('reports an apply that takes longer than an interval', async () => {
  const kit = makeKit();
  kit.applyMs = 20;
  await kit.time.advance(100);
  assert.deepEqual(kit.slow, ['apply 80']);
});

test('reports an event loop that stalls for longer than an interval', async () => {
  const kit = makeKit();
  kit.time.spend(50 + 51);
  await kit.time.runTurns();
  assert.deepEqual(kit.slow, ['event-loop 51']);
  await kit.time.advance(500);
  assert.equal(kit.slow.length, 1);
});

test('runs no checks after stop', async () => {
  const kit = makeKit();
  kit.watchdog.stop();
  kit.writeMs = 0;
  await kit.time.advance(5000);
  assert.deepEqual([kit.slow, kit.time.timerCount], [[], 0]);
});

test('does not tick again after a callback has stopped it', async () => {
  const kit = makeKit();
  kit.writeMs = 0;
  kit.afterLost = () => kit.watchdog.stop();
  await kit.time.advance(3000);
  assert.deepEqual(kit.lost, [TIMED_OUT]);
});
