/** When the quota measures a state, and what it assumes between two measurements. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StateQuota } from '../../../src/engine/apply/state-quota.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeTime } from '../../support/fake-time.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

/** The time stands still, so only growth makes a measurement due. */
async function start(maxBytes: number, bytes: number) {
  const time = new FakeTime();
  const state = { bytes, index: 0, measurementCount: 0, isMeasurable: true };
  const quota = new StateQuota(fakeEnvironment(time), {
    health: { state: () => undefined, withdraw: () => undefined },
    codec: { requestIn: () => null },
    appliedIndex: () => state.index,
  });
  await quota.enforce({
    estimateBytes() {
      state.measurementCount += 1;
      return state.isMeasurable ? Promise.resolve(state.bytes) : new Promise(() => undefined);
    },
    maxBytes: () => maxBytes,
    mayBeSteady: true,
    words: { state: 'the state', limit: 'the limit', remedy: 'delete data' },
    growthByState: new Map(),
  });
  const write = async (requestBytes: number, growthBytes = 0): Promise<void> => {
    state.index += 1;
    state.bytes += growthBytes;
    quota.check(new Uint8Array(), 0, requestBytes);
    await time.runTurns();
  };
  /** Returns the number of writes up to the next measurement. */
  const writeUntilMeasured = async (requestBytes: number, growthBytes = 0): Promise<number> => {
    const { index, measurementCount } = state;
    while (state.measurementCount === measurementCount && state.index < index + 1000) {
      await write(requestBytes, growthBytes);
    }
    return state.index - index;
  };
  return { state, quota, write, writeUntilMeasured };
}

for (const [name, count, requestBytes, projectedBytes] of [
  ['like the earlier ones', 4, 16 * KIB, 64 * KIB],
  ['fewer and larger', 1, 512 * KIB, 16 * KIB],
  ['more and smaller', 64, 64, 4 * KIB],
] as const) {
  test(`the projected growth is the smaller of two predictions, for requests that are ${name}`, async () => {
    const { state, quota, write, writeUntilMeasured } = await start(MIB, 256 * KIB);
    await writeUntilMeasured(16 * KIB, 16 * KIB);
    state.isMeasurable = false;
    for (let done = 0; done < count; done += 1) {
      await write(requestBytes);
    }
    assert.equal(quota.fullness * MIB, state.bytes + projectedBytes);
  });
}

for (const [name, bytes, growthBytes] of [
  ['takes at most a quarter of its limit', 192 * KIB, 64 * KIB],
  ['has shrunk', 512 * KIB, -64 * KIB],
] as const) {
  test(`nothing is projected for a state that ${name}`, async () => {
    const { state, quota, write, writeUntilMeasured } = await start(MIB, bytes);
    await writeUntilMeasured(64 * KIB, growthBytes);
    state.isMeasurable = false;
    await write(KIB);
    assert.equal(quota.fullness * MIB, state.bytes);
  });
}

for (const [name, maxBytes, bytes, requestBytes, count] of [
  ['16 times its size', 1024 * MIB, 128 * KIB, 64 * KIB, 32],
  ['16 times 64 KiB, if it is smaller', 1024 * MIB, KIB, 64 * KIB, 16],
  ['a 32nd of its limit', 16 * MIB, 128 * KIB, 64 * KIB, 8],
  ['a quarter of its size, if that is more', 16 * MIB, 4 * MIB, 64 * KIB, 16],
  ['as many requests as could fill it with 64 KiB each', 16 * MIB, 128 * KIB, KIB, 256],
] as const) {
  test(`a state that is only overwritten is measured again after ${name}`, async () => {
    const { writeUntilMeasured } = await start(maxBytes, bytes);
    await writeUntilMeasured(requestBytes);
    assert.equal(await writeUntilMeasured(requestBytes), count);
  });
}

test('a full state is measured at once when commands have freed more than a thousandth of its limit', async () => {
  const { state, quota } = await start(1_000_000, 2_000_000);
  const counts = [1000, 1].map((freedBytes) => {
    quota.addGrowth('remove', -freedBytes);
    quota.update();
    return state.measurementCount;
  });
  assert.deepEqual(counts, [1, 2]);
});
