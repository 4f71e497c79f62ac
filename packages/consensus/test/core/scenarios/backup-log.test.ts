/** Which entries `maxLogBytesSinceBackup` keeps. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { entryBytes } from '../../../src/core/entry.ts';
import { BackupLog } from '../../../src/core/log/backup-log.ts';
import { LogSizes } from '../../../src/core/log/log-sizes.ts';
import { CoreCluster } from '../../support/core-cluster.ts';

function compacted(maxLogBytesSinceBackup: number) {
  const leader = new CoreCluster({ voters: [1], options: { maxInSnapshotLogToKeep: 0, maxLogBytesSinceBackup } }).elect(
    1,
  );
  leader.step({ type: 'backed-up', index: 1 });
  for (let count = 0; count < 50; count += 1) {
    leader.propose('x'.repeat(2000));
  }
  leader.buildSnapshot();
  return { leader, keptBytes: () => leader.entries.reduce((sum, entry) => sum + entryBytes(entry), 0) };
}

test('keeps nothing by default, and otherwise the newest entries within the limit', () => {
  assert.equal(compacted(0).keptBytes(), 0);
  assert.equal(compacted(1_000_000).leader.entries.length, 50);
  const keptBytes = compacted(20_000).keptBytes();
  assert.ok(keptBytes > 17_000 && keptBytes <= 20_000, `${keptBytes}`);
});

test('gives way when the disk runs low', () => {
  const { leader, keptBytes } = compacted(1_000_000);
  leader.step({ type: 'disk-low', spareBytes: 40_000 });
  assert.ok(keptBytes() > 17_000 && keptBytes() <= 20_000, `${keptBytes()}`);
});

test('counts the entries from before a restart, and those whose sizes the core has forgotten', () => {
  const log = new BackupLog(100_000, [{ lastIndex: 10, sizeBytes: 50_000 }]);
  const sizes = new LogSizes(10, { capacity: 2 });
  for (let index = 11; index <= 200; index += 1) {
    sizes.append(1000);
    log.onApplied(index, sizes);
  }
  const firstAt = (index: number) => log.firstToKeep(index, Number.POSITIVE_INFINITY);
  assert.deepEqual([60, 61, 200].map(firstAt), [1, 11, 101]);
});
