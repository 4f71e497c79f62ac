import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NO_HEAD } from '../../src/core/rows.ts';
import { Watcher, type WatchRequest } from '../../src/watch/watcher.ts';
import { WatcherIndex } from '../../src/watch/watcher-index.ts';
import { bytes } from '../support/bytes.ts';

test('matches a change only to the watchers of its key or of a prefix of it', () => {
  const index = new WatcherIndex();
  const add = (key: string, options: Omit<WatchRequest, 'key'> = {}): Watcher => {
    const watcher = new Watcher({ key: bytes(key), ...options }, 1);
    index.add(watcher);
    return watcher;
  };
  const [key, prefix, longer] = [add('jobs/1'), add('jobs/', { end: bytes('jobs0') }), add('j', { end: bytes('k') })];
  const [range, progress] = [add('a', { end: bytes('c') }), add('x', { withProgress: true })];
  const others = [
    add('jobs/2'),
    add('jobs/1/', { end: bytes('jobs/10') }),
    add('jobs/'),
    add('k', { end: bytes('l') }),
  ];
  const changes = ['jobs/1', 'y'].map((text) => [text, null, 0, ...NO_HEAD] as const);
  assert.deepEqual(index.affectedBy(changes).get(key), [changes[0]], 'each gets its own changes only');
  assert.deepEqual(new Set(index.affectedBy(changes).keys()), new Set([range, progress, key, prefix, longer]));
  for (const watcher of [key, longer, range]) {
    index.delete(watcher);
  }
  assert.deepEqual(new Set(index.affectedBy(changes).keys()), new Set([progress, prefix]));
  assert.equal(index.size, 2 + others.length);
});
