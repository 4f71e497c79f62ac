import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { whenAborted } from '../../src/base/abort.ts';

test('adds one listener for all calls that share a signal, and removes it after the last', () => {
  const { signal } = new AbortController();
  const ends = Array.from({ length: 1000 }, () => whenAborted(signal, assert.fail));
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  for (const end of ends) {
    end();
  }
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('calls each registered callback once on abort, and none that was unregistered', () => {
  const abort = new AbortController();
  const told: string[] = [];
  const endFirst = whenAborted(abort.signal, () => told.push('first'));
  endFirst();
  whenAborted(abort.signal, () => {
    told.push('second');
    endThird();
  });
  endFirst();
  const endThird = whenAborted(abort.signal, () => told.push('third'));
  whenAborted(abort.signal, () => told.push('fourth'));
  abort.abort();
  assert.deepEqual(told, ['second', 'fourth']);
});
