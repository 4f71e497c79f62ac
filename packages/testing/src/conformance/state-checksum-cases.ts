/** State machine cases about the checksums by which nodes compare their states; one without them passes. */
import assert from 'node:assert/strict';
import type { Checks } from './conformance-suite.ts';
import { checksumOf, type StateMachineWorld, takeSnapshot } from './state-machine-world.ts';

export const stateChecksumChecks: Checks<StateMachineWorld<unknown, unknown>> = {
  'equal states have one checksum, however they came about': async (world) => {
    const { subject } = world;
    await subject.apply(world.history());
    const one = await checksumOf(subject.machine);
    const slow = await world.anotherWith([]);
    for (const entry of world.history()) {
      await slow.apply([entry]);
    }
    assert.equal(await checksumOf(slow.machine), one, 'it depends on how entries are grouped');

    const { meta, codecId, bytes } = await takeSnapshot(subject.machine);
    const restored = await world.another();
    await restored.machine.restore(meta, codecId, inOnePiece(bytes));
    assert.equal(await checksumOf(restored.machine), one, 'a restored state has another one');
    for (const each of [subject, slow, restored]) {
      await each.apply(world.requests(3, 61, 100));
    }
    const later = await checksumOf(subject.machine);
    assert.equal(await checksumOf(slow.machine), later);
    assert.equal(await checksumOf(restored.machine), later, 'a restored state goes on differently');
  },

  'the bytes of a snapshot give its checksum again, where the machine offers that': async (world) => {
    const { subject } = world;
    await subject.apply(world.history());
    const one = await checksumOf(subject.machine);
    const { codecId, bytes } = await takeSnapshot(subject.machine);
    await subject.apply(world.requests(3, 61, 100));
    const again = await subject.machine.checksumOf?.(codecId, inOnePiece(bytes));
    if (again !== undefined) {
      assert.equal(again && `${again.method} ${again.value}`, one);
    }
  },

  'states that differ in one request have different checksums': async (world) => {
    await world.subject.apply(world.requests(1, 1, 20));
    const other = await world.anotherWith(world.requests(1, 1, 19));
    // Of the same length: positions say nothing of the content.
    await other.apply([world.blank(1, 19)]);
    const [one, two] = [await checksumOf(world.subject.machine), await checksumOf(other.machine)];
    assert.ok(one === null || one !== two, `both have ${one}`);
  },
};

async function* inOnePiece(bytes: Uint8Array): AsyncGenerator<Uint8Array, void> {
  yield bytes;
}
