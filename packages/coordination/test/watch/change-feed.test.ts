import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { StateReader } from '../../src/core/state.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import { ChangeFeed } from '../../src/watch/change-feed.ts';
import { applyRequest } from '../support/apply-request.ts';
import { bytes, put } from '../support/bytes.ts';

test('unregisters a watch that ends before its first read', async () => {
  const tables = new MemoryTables();
  const feed = new ChangeFeed({
    timers: new FakeTime({ immediates: 'real' }),
    readState: (read) => read(new StateReader(tables)),
  });
  /** Counts how often the feed reads the state to deliver a change. */
  const reads = (): number => {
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
  assert.notEqual(reads(), 0);
  await watched.return?.();
  assert.notEqual(reads(), 0);
  aborted.abort();
  assert.equal(reads(), 0);
});

test('ends a pending watch on return() and does not register it again', async () => {
  const tables = new MemoryTables();
  const feed = new ChangeFeed({
    timers: new FakeTime({ immediates: 'real' }),
    readState: (read) => read(new StateReader(tables)),
  });
  const watched = feed.watch({ key: bytes('a') }, {});
  const next = watched.next();
  await watched.return?.();
  assert.equal((await next).done, true);
});

describe('watches that start at a past revision', () => {
  function withHistory(revisions: number) {
    const tables = new MemoryTables();
    for (let count = 0; count < revisions; count += 1) {
      applyRequest(tables, put(`key ${count}`, ''));
    }
    const read = { revisions: 0 };
    class CountingReader extends StateReader {
      override *history(fromRevision: number, changesMax: number): ReturnType<StateReader['history']> {
        for (const each of super.history(fromRevision, changesMax)) {
          read.revisions += 1;
          yield each;
        }
      }
    }
    const feed = new ChangeFeed({
      timers: new FakeTime({ immediates: 'real' }),
      readState: (query) => query(new CountingReader(tables)),
    });
    return { tables, feed, read };
  }

  test('share one scan and read one chunk per tick', async () => {
    const { feed, read } = withHistory(3000);
    const all = Array.from({ length: 200 }, (_, at) =>
      feed.watch({ key: bytes(`key ${2999 - at}`), fromRevision: 1 + at }, {}).next(),
    );
    await setImmediate();
    assert.ok(read.revisions <= 1001, `${read.revisions} in the first tick`);
    const shown = (await Promise.all(all)).map(({ value }) => value?.revision);
    assert.deepEqual(
      shown,
      Array.from({ length: 200 }, (_, at) => 3001 - at),
    );
    assert.ok(read.revisions < 3100, `${read.revisions} in all`);
  });

  test('are served in rotation, so one that is far behind does not delay the others', async () => {
    const { feed, read } = withHistory(5000);
    feed.watch({ key: bytes('none'), fromRevision: 1 }, {});
    await feed.watch({ key: bytes('key 4999'), fromRevision: 4990 }, {}).next();
    assert.ok(read.revisions < 1100, `${read.revisions} were read before`);
  });

  test('fail when their revision is compacted and when the node stops', async () => {
    const { tables, feed } = withHistory(10);
    const overtaken = feed.watch({ key: bytes('none'), fromRevision: 2 }, {}).next();
    applyRequest(tables, { type: 'compact', revision: 5 });
    await assert.rejects(overtaken, { code: 'COMPACTED' });
    const stopped = feed.watch({ key: bytes('none'), fromRevision: 5 }, {}).next();
    feed.close();
    await assert.rejects(stopped, { code: 'CLOSED' });
  });
});
