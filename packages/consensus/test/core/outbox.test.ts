import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Entry, sourceListsOf } from '../../src/core/entry.ts';
import { DurableLog, Outbox } from '../../src/core/outbox.ts';
import { entries } from '../support/fake-node.ts';

test('keeps the source lists of a coalesced write, so that they are not encoded again', () => {
  const received: (readonly Entry[])[] = [entries(1, 1, 3), entries(1, 3, 6)];
  const out = new Outbox(new DurableLog(0), 0);
  for (const list of received) {
    out.append(list);
  }
  const [write] = out.take();
  assert.ok(write?.type === 'persist');
  assert.deepEqual(write.entries, received.flat());
  assert.deepEqual(
    sourceListsOf(write.entries).map((part) => received.indexOf(part)),
    [0, 1],
  );
});
