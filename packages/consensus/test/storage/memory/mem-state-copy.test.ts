import assert from 'node:assert/strict';
import { test } from 'node:test';
import { copyState } from '../../../src/storage/memory/state-copy.ts';
import { collect, open, put, restore } from './mem-state-support.ts';

interface Link {
  value: unknown;
  readonly next: Link | null;
}

function chainOf(length: number): Link {
  let link: Link = { value: 'before', next: null };
  for (let made = 1; made < length; made += 1) {
    link = { value: 'before', next: link };
  }
  return link;
}

function lastOf(first: Link): Link {
  let link = first;
  while (link.next !== null) {
    link = link.next;
  }
  return link;
}

test('a snapshot of a long chain of objects excludes later applies', async () => {
  for (const length of [1000, 1001, 1500]) {
    const openChain = () =>
      open<Link>({
        initialState: () => chainOf(length),
        apply(state, [, value]) {
          lastOf(state).value = value;
          return null;
        },
      });
    const [machine, copy] = [await openChain(), await openChain()];
    await machine.apply([put(1, null, 'in it')]);
    const snapshot = await machine.snapshot();
    const applied = machine.apply([put(2, null, 'later')]);
    await restore(copy, snapshot, await collect(snapshot));
    await applied;
    assert.equal(lastOf(copy.state).value, 'in it', `of ${length}`);
  }
});

test('copyState skips a Map of many distinct objects, but copies one that repeats a single object', () => {
  const mapOf = (make: () => object) => new Map(Array.from({ length: 100_000 }, (_, key) => [key, make()]));
  assert.deepEqual(copyState(mapOf(Object), null).next(), { done: true, value: null });
  const shared = {};
  const work = copyState(
    mapOf(() => shared),
    null,
  );
  let step = work.next();
  while (step.done !== true) {
    step = work.next();
  }
  assert.notEqual(step.value, null);
});
