import assert from 'node:assert/strict';
import { test } from 'node:test';
import { entry, makeDirectory, openMachine } from './state-kit.ts';

for (const [megabytes, isWritten] of [
  [80, false],
  [110, true],
] as const) {
  test(`a replay that changes ${megabytes} MB is ${isWritten ? 'partly' : 'not'} on disk while writes are held`, async (t) => {
    const directory = makeDirectory(t);
    const machine = await openMachine(t, directory);
    machine.replicated.holdWrites();
    for (let index = 1; index <= megabytes; index += 1) {
      await machine.apply([entry(index, { set: { [index]: new Uint8Array(1_000_000) } })]);
    }
    await machine.close();
    const { lastApplied } = (await openMachine(t, directory)).replicated.applied();
    assert.equal(lastApplied.index > 0, isWritten);
  });
}
