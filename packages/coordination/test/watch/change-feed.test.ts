import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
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

test('a watch that is left while it waits ends, and does not come back', async () => {
  const tables = new MemoryTables();
  const feed = new ChangeFeed({ timers: new HandTime(), readState: (read) => read(new StateReader(tables)) });
  const watched = feed.watch({ key: bytes('a') }, {});
  const next = watched.next();
  await watched.return?.();
  assert.equal((await next).done, true);
});

describe('watches that begin in the past', () => {
  function withHistory(revisions: number) {
    const tables = new MemoryTables();
    for (let count = 0; count < revisions; count += 1) {
      applyRequest(tables, put(`key ${count}`, ''));
    }
    const read = { revisions: 0 };
    class CountingReader extends StateReader {
      override *history(fromRevision: number): ReturnType<StateReader['history']> {
        for (const each of super.history(fromRevision)) {
          read.revisions += 1;
          yield each;
        }
      }
    }
    const feed = new ChangeFeed({ timers: new HandTime(), readState: (look) => look(new CountingReader(tables)) });
    return { tables, feed, read };
  }

  test('read it together, and no more than a piece in one turn', async () => {
    const { feed, read } = withHistory(3000);
    const all = Array.from({ length: 200 }, (_, at) =>
      feed.watch({ key: bytes(`key ${2999 - at}`), fromRevision: 1 + at }, {}).next(),
    );
    await setImmediate();
    assert.ok(read.revisions <= 1001, `${read.revisions} in the first turn`);
    const shown = (await Promise.all(all)).map(({ value }) => value?.revision);
    assert.deepEqual(
      shown,
      Array.from({ length: 200 }, (_, at) => 3001 - at),
    );
    assert.ok(read.revisions < 3100, `${read.revisions} in all`);
  });

  test('take turns: one that is nearly there does not wait for one that is far behind', async () => {
    const { feed, read } = withHistory(5000);
    feed.watch({ key: bytes('none'), fromRevision: 1 }, {});
    await feed.watch({ key: bytes('key 4999'), fromRevision: 4990 }, {}).next();
    assert.ok(read.revisions < 1100, `${read.revisions} were read before`);
  });

  test('fail when a compaction overtakes them, and when the node stops', async () => {
    const { tables, feed } = withHistory(10);
    const overtaken = feed.watch({ key: bytes('none'), fromRevision: 2 }, {}).next();
    applyRequest(tables, { type: 'compact', revision: 5 });
    await assert.rejects(overtaken, { code: 'COMPACTED' });
    const stopped = feed.watch({ key: bytes('none'), fromRevision: 5 }, {}).next();
    feed.close();
    await assert.rejects(stopped, { code: 'CLOSED' });
  });
});
