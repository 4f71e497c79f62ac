import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId } from '../../../src/core/ids.ts';
import { LogIds } from '../../../src/core/log/log-ids.ts';

/** Creates a log with these terms, starting at index 1. */
function logOf(...terms: number[]): LogIds {
  const log = new LogIds({ purged: logId(0, 0), boundaries: [], last: logId(0, 0) });
  for (const term of terms) {
    log.append(term, 1);
  }
  return log;
}

describe('LogIds', () => {
  test('ends before the first entry when empty', () => {
    const log = logOf();
    assert.equal(log.firstIndex, 1);
    assert.equal(log.lastIndex, 0);
    assert.deepEqual(log.lastLogId(), logId(0, 0));
    assert.equal(log.termAt(0), 0);
    assert.equal(log.termAt(1), null);
    assert.equal(log.has(logId(0, 0)), true);
    assert.deepEqual(log.boundaries(), []);
  });

  test('is created from its term boundaries', () => {
    const log = new LogIds({
      purged: logId(1, 3),
      boundaries: [logId(1, 4), logId(2, 6), logId(5, 9)],
      last: logId(5, 9),
    });
    const terms = [2, 3, 4, 5, 6, 7, 8, 9, 10].map((index) => log.termAt(index));
    assert.deepEqual(terms, [null, 1, 1, 1, 2, 2, 2, 5, null]);
    assert.equal(log.firstIndex, 4);
    assert.deepEqual(log.lastLogId(), logId(5, 9));
    assert.deepEqual(log.boundaries(), [logId(1, 4), logId(2, 6), logId(5, 9)]);
  });

  test('keeps one boundary for a million entries of a term', () => {
    const log = logOf(1);
    log.append(2, 1_000_000);
    log.append(2, 1_000_000);
    assert.deepEqual(log.boundaries(), [logId(1, 1), logId(2, 2)]);
    assert.deepEqual(log.lastLogId(), logId(2, 2_000_001));
  });

  test('does not retain the arrays passed to its constructor', () => {
    const boundaries = [logId(1, 1)];
    const log = new LogIds({ purged: logId(0, 0), boundaries, last: logId(1, 2) });
    log.append(2, 1);
    log.truncateFrom(1);
    assert.deepEqual(boundaries, [logId(1, 1)]);
  });

  test('finds an entry by index and term', () => {
    const log = logOf(1, 1, 3);
    assert.equal(log.has(logId(1, 2)), true);
    assert.equal(log.has(logId(3, 3)), true);
    assert.equal(log.has(logId(3, 2)), false);
    assert.equal(log.has(logId(3, 4)), false);
    assert.deepEqual(log.logIdAt(2), logId(1, 2));
    assert.equal(log.logIdAt(4), null);
  });

  test('throws and stays unchanged when an older term is appended', () => {
    const log = logOf(1, 3);
    assert.throws(() => log.append(2, 1), RangeError);
    assert.throws(() => log.append(3, -1), RangeError);
    assert.throws(() => log.append(3.5, 1), RangeError);
    assert.deepEqual(log.lastLogId(), logId(3, 2));
    log.purgeTo(logId(4, 7));
    assert.throws(() => log.append(3, 1), RangeError);
    assert.deepEqual(log.lastLogId(), logId(4, 7));
  });

  test('adds no boundary when no entries are appended', () => {
    const log = logOf(1);
    log.append(2, 0);
    assert.deepEqual(log.boundaries(), [logId(1, 1)]);
    assert.deepEqual(log.lastLogId(), logId(1, 1));
  });

  describe('truncateFrom', () => {
    test('removes the entry and all after it', () => {
      const log = logOf(1, 1, 2, 2, 3);
      log.truncateFrom(4);
      assert.deepEqual(log.lastLogId(), logId(2, 3));
      log.truncateFrom(3);
      assert.deepEqual(log.lastLogId(), logId(1, 2));
      assert.deepEqual(log.boundaries(), [logId(1, 1)]);
      log.truncateFrom(1);
      assert.deepEqual(log.lastLogId(), logId(0, 0));
    });

    test('does nothing past the end', () => {
      const log = logOf(1, 2);
      log.truncateFrom(3);
      log.truncateFrom(100);
      assert.deepEqual(log.lastLogId(), logId(2, 2));
    });

    test('throws for a purged entry', () => {
      const log = logOf(1, 1, 2);
      log.purgeTo(logId(1, 2));
      assert.throws(() => log.truncateFrom(2), RangeError);
      assert.throws(() => log.truncateFrom(1), RangeError);
      assert.deepEqual(log.lastLogId(), logId(2, 3));
      log.truncateFrom(3);
      assert.deepEqual(log.lastLogId(), logId(1, 2));
    });
  });

  describe('purgeTo', () => {
    test('keeps the rest of the term when purging within a term', () => {
      const log = logOf(1, 2, 2, 2, 3);
      log.purgeTo(logId(2, 3));
      assert.deepEqual(log.purged, logId(2, 3));
      assert.deepEqual(log.boundaries(), [logId(2, 4), logId(3, 5)]);
      assert.deepEqual(
        [2, 3, 4, 5].map((index) => log.termAt(index)),
        [null, 2, 2, 3],
      );
    });

    test('keeps the next term when purging to the end of a term', () => {
      const log = logOf(1, 1, 2);
      log.purgeTo(logId(1, 2));
      assert.deepEqual(log.boundaries(), [logId(2, 3)]);
    });

    test('leaves an empty log that continues there when purging to or beyond the last entry', () => {
      for (const id of [logId(2, 3), logId(2, 9), logId(5, 9)]) {
        const log = logOf(1, 1, 2);
        log.purgeTo(id);
        assert.deepEqual(log.purged, id);
        assert.deepEqual(log.lastLogId(), id);
        assert.equal(log.firstIndex, id.index + 1);
        assert.deepEqual(log.boundaries(), []);
        log.append(6, 2);
        assert.deepEqual(log.lastLogId(), logId(6, id.index + 2));
      }
    });

    test('never goes backwards', () => {
      const log = logOf(1, 1, 2);
      log.purgeTo(logId(1, 2));
      log.purgeTo(logId(1, 1));
      log.purgeTo(logId(1, 2));
      log.purgeTo(logId(0, 0));
      assert.deepEqual(log.purged, logId(1, 2));
      assert.deepEqual(log.lastLogId(), logId(2, 3));
    });

    test('throws for an entry that conflicts with the log, including the last one', () => {
      const log = logOf(1, 1, 2);
      assert.throws(() => log.purgeTo(logId(2, 2)), RangeError);
      assert.throws(() => log.purgeTo(logId(3, 3)), RangeError);
      assert.deepEqual(log.purged, logId(0, 0));
      assert.deepEqual(log.lastLogId(), logId(2, 3));
    });
  });

  test('resetTo discards everything, forwards and backwards', () => {
    for (const id of [logId(4, 9), logId(1, 1), logId(2, 2)]) {
      const log = logOf(1, 1, 2);
      log.resetTo(id);
      assert.deepEqual(log.purged, id);
      assert.deepEqual(log.lastLogId(), id);
      assert.equal(log.termAt(id.index + 1), null);
    }
  });

  describe('lastIndexWithTermAtMost', () => {
    test('finds the last index at which two diverging logs can match', () => {
      const log = logOf(1, 1, 3, 3, 3, 6);
      assert.equal(log.lastIndexWithTermAtMost(6, 6), 6);
      assert.equal(log.lastIndexWithTermAtMost(9, 100), 6);
      assert.equal(log.lastIndexWithTermAtMost(5, 6), 5);
      assert.equal(log.lastIndexWithTermAtMost(3, 4), 4);
      assert.equal(log.lastIndexWithTermAtMost(2, 6), 2);
      assert.equal(log.lastIndexWithTermAtMost(0, 6), 0);
      assert.equal(log.lastIndexWithTermAtMost(6, 0), 0);
    });

    test('stops at the purged index', () => {
      const log = logOf(1, 2, 2, 4);
      log.purgeTo(logId(2, 2));
      assert.equal(log.lastIndexWithTermAtMost(2, 9), 3);
      assert.equal(log.lastIndexWithTermAtMost(1, 9), 2);
      assert.equal(log.lastIndexWithTermAtMost(4, 1), 2);
    });
  });

  describe('the constructor throws', () => {
    const rejects = (what: string, init: ConstructorParameters<typeof LogIds>[0]): void => {
      test(what, () => {
        assert.throws(() => new LogIds(init), RangeError);
      });
    };
    const [purged, last] = [logId(2, 5), logId(4, 9)];
    rejects('with a gap after the purged entry', { purged, boundaries: [logId(4, 7)], last });
    rejects('with entries but no boundary', { purged, boundaries: [], last });
    rejects('with entries of the purged term but no boundary', { purged, boundaries: [], last: logId(2, 9) });
    rejects('with a term older than the purged one', { purged, boundaries: [logId(1, 6), logId(4, 9)], last });
    rejects('with decreasing terms', { purged, boundaries: [logId(5, 6), logId(4, 9)], last });
    rejects('with a duplicate term', { purged, boundaries: [logId(4, 6), logId(4, 8)], last });
    rejects('with a duplicate index', { purged, boundaries: [logId(2, 6), logId(4, 6)], last });
    rejects('with a boundary beyond the last entry', { purged, boundaries: [logId(2, 6), logId(4, 10)], last });
    rejects('with a last entry of another term', { purged, boundaries: [logId(3, 6)], last });
  });
});
