import assert from 'node:assert/strict';
import { before, describe, test } from 'node:test';
import { CorruptionError } from '../../../packages/consensus/src/base/errors.ts';
import { MESSAGE_TYPES } from '../../../packages/consensus/src/codec/peer/message-bytes.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import type { FormatName, Recording } from '../recording/recording.ts';
import { Finding } from '../run/target.ts';
import { FORMATS, tryFormat } from '../targets/formats.ts';
import { repairSegment, repairSnapshotFile } from '../targets/repair-files.ts';

describe('the recording of a cluster', () => {
  let recording: Recording;
  before(async () => {
    recording = await recordCluster(1);
  });

  test('contains every message type, with snapshot-response only inside a peer response', () => {
    const variants = [...recording.variants.keys()];
    const missing = Object.keys(MESSAGE_TYPES).filter((type) => !variants.includes(`message/${type}`));
    assert.deepEqual(missing, ['snapshot-response']);
    assert.ok(variants.includes('peer response/snapshot ok'));
  });

  test('contains only samples that decode, and that checksum repair leaves unchanged', () => {
    for (const [name, format] of Object.entries(FORMATS)) {
      // Safe: the keys of `FORMATS` are the format names.
      const samples = recording.of(name as FormatName);
      assert.ok(samples.length > 0, name);
      for (const sample of samples) {
        const repaired = Uint8Array.from(sample);
        format.repair(repaired);
        assert.deepEqual(repaired, sample, name);
        assert.equal(tryFormat(name, format, repaired), 'accepted');
      }
    }
  });

  test('contains files whose header checksum the repair restores', () => {
    const files = recording.disks.flatMap((disk) => [...disk.files]);
    for (const [ending, repair] of [
      ['.snapshot', repairSnapshotFile],
      ['.log', repairSegment],
    ] as const) {
      const those = files.filter(([path]) => path.endsWith(ending));
      assert.ok(those.length > 0);
      for (const [, file] of those) {
        const repaired = Uint8Array.from(file);
        repaired.fill(0, 8, 12);
        repair(repaired);
        assert.deepEqual(repaired, file);
      }
    }
  });
});

test('reports a decoder that ignores bytes or throws an undocumented error', () => {
  const format = FORMATS['log entry'];
  const bytes = Uint8Array.of(1, 2, 3);
  const lax = { ...format, read: () => [] };
  assert.throws(() => tryFormat('log entry', lax, bytes), Finding);
  const fails = (error: Error): (() => never) => {
    return () => {
      throw error;
    };
  };
  assert.throws(() => tryFormat('log entry', { ...format, read: fails(new TypeError('no')) }, bytes), Finding);
  assert.equal(tryFormat('log entry', { ...format, read: fails(new CorruptionError('no')) }, bytes), 'rejected');
});
