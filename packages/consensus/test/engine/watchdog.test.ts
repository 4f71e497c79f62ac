import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Watchdog } from '../../src/engine/watchdog.ts';
import { RecordingObserver } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';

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
    lost: [] as number[],
    afterLost: (): void => undefined,
  };
  const watchdog = new Watchdog({
    clock: time,
    timers: time,
    observer,
    intervalMs: 50,
    diskHangMs: 600,
    diskLostMs: 2000,
    oldestWriteMs: () => kit.writeMs,
    applyStartedMs: () => kit.applyMs,
    onTick: () => undefined,
    onSlow: (what, ms) => kit.slow.push(`${what} ${ms}`),
    onDiskHang: () => kit.hangs.push(time.nowMs()),
    onDiskLost: (ms) => {
      kit.lost.push(ms);
      kit.afterLost();
    },
  });
  watchdog.start();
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
  assert.equal(kit.lost[0], 2000);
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
  assert.deepEqual(kit.lost, [2000]);
});
