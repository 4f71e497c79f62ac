import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import { describe, type TestContext, test } from 'node:test';
import { decodeBatch, encodeBatch } from '../../src/batch/batch-codec.ts';
import { ReplicaFileError } from '../../src/errors.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { change, newPath, openReplica, readTexts } from '../support/replica.ts';

const COUNT = 'WITH RECURSIVE count (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM count WHERE n < 1000)';

/** Opens two identical files with a thousand rows. */
function openTwo(t: TestContext): readonly [ReplicaFile, ReplicaFile] {
  const [{ file, path }, copy] = [openReplica(t), newPath(t)];
  change(file, `${COUNT} INSERT INTO item (text) SELECT 'row ' || n FROM count`);
  file.confirm();
  file.close();
  copyFileSync(path, copy);
  return [ReplicaFile.open(path), ReplicaFile.open(copy)];
}

describe('the batch codec', () => {
  test('reproduces the rows on another node and encodes only the changed bytes', (t) => {
    const [origin, other] = openTwo(t);
    const bytes = encodeBatch(change(origin, "UPDATE item SET text = 'ROW 500' WHERE id = 500"));
    assert.ok(bytes.byteLength < 40, `${bytes.byteLength} bytes`);
    origin.confirm();
    other.append(decodeBatch(bytes, other));
    assert.deepEqual(readTexts(other), readTexts(origin));
    for (const file of [origin, other]) {
      file.close();
    }
  });

  test('throws DIVERGED if the database differs from that of the writer', (t) => {
    const [origin, other] = openTwo(t);
    change(other, "UPDATE item SET text = 'row xxx' WHERE id = 501");
    other.confirm();
    const bytes = encodeBatch(change(origin, "UPDATE item SET text = 'ROW 500' WHERE id = 500"));
    assert.throws(() => decodeBatch(bytes, other), { code: 'DIVERGED', message: /checksum mismatch in page \d+/ });
    change(other, `${COUNT} INSERT INTO item (text) SELECT n FROM count`);
    other.confirm();
    assert.throws(() => decodeBatch(bytes, other), { code: 'DIVERGED', message: /the batch expects/ });
    for (const file of [origin, other]) {
      file.close();
    }
  });

  test('throws a ReplicaFileError for truncation or corruption at any offset', (t) => {
    const [origin, other] = openTwo(t);
    const bytes = encodeBatch(change(origin, "UPDATE item SET text = 'ROW 500' WHERE id = 500"));
    for (let length = 0; length < bytes.byteLength; length += 1) {
      assert.throws(() => decodeBatch(bytes.subarray(0, length), other), { code: 'MALFORMED' });
    }
    assert.throws(() => decodeBatch(Buffer.concat([bytes, bytes]), other), { code: 'MALFORMED' });
    for (let at = 0; at < bytes.byteLength; at += 1) {
      const corrupt = bytes.map((byte, index) => (index === at ? byte ^ 0xff : byte));
      assert.throws(() => decodeBatch(corrupt, other), ReplicaFileError);
    }
    for (const file of [origin, other]) {
      file.close();
    }
  });
});
