import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StateReader } from '../../src/core/state.ts';
import { MemoryTables } from '../../src/memory/memory-tables.ts';
import { ChangeFeed } from '../../src/watch/change-feed.ts';
import { applyRequest } from '../support/apply-request.ts';
import { bytes, put } from '../support/bytes.ts';
import { HandTime } from '../support/hand-time.ts';

test('a watch that ended before it was read costs nothing any more', async () => {
  const tables = new MemoryTables();
  const feed = new ChangeFeed({ timers: new HandTime(), readState: (read) => read(new StateReader(tables)) });
  /** How often the feed looks at the state to tell of a change. */
  const looks = (): number => {
    const response = applyRequest(tables, put('b', ''));
    const state = new StateReader(tables);
    let count = 0;
    const changesBy = state.changesBy.bind(state);
    state.changesBy = (revision) => {
      count += 1;
      return changesBy(revision);
    };
    feed.onApplied(state, response);
    return count;
  };
  const [left, aborted] = [new AbortController(), new AbortController()];
  const watched = feed.watch({ key: bytes('a') }, left);
  feed.watch({ key: bytes('a') }, aborted);
  assert.notEqual(looks(), 0);
  await watched.return?.();
  assert.notEqual(looks(), 0);
  aborted.abort();
  assert.equal(looks(), 0);
});
