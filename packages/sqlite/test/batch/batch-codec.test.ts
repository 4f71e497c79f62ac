import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import { describe, type TestContext, test } from 'node:test';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { change, decodeWhole, encodeWhole, newPath, openReplica, readTexts } from '../support/replica.ts';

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
    const bytes = encodeWhole(change(origin, "UPDATE item SET text = 'ROW 500' WHERE id = 500"));
    assert.ok(bytes.byteLength < 40, `${bytes.byteLength} bytes`);
    origin.confirm();
    other.append(decodeWhole(bytes, other));
    assert.deepEqual(readTexts(other), readTexts(origin));
    for (const file of [origin, other]) {
      file.close();
    }
  });

  test('throws DIVERGED if the database has another size than that of the writer', (t) => {
    const [origin, other] = openTwo(t);
    const bytes = encodeWhole(change(origin, "UPDATE item SET text = 'ROW 500' WHERE id = 500"));
    change(other, `${COUNT} INSERT INTO item (text) SELECT n FROM count`);
    other.confirm();
    assert.throws(() => decodeWhole(bytes, other), { code: 'DIVERGED', message: /the batch expects/ });
    for (const file of [origin, other]) {
      file.close();
    }
  });

  test('throws INVALID_BATCH for truncation at any offset, and for trailing bytes', (t) => {
    const [origin, other] = openTwo(t);
    const bytes = encodeWhole(change(origin, "UPDATE item SET text = 'ROW 500' WHERE id = 500"));
    for (let length = 0; length < bytes.byteLength; length += 1) {
      assert.throws(() => decodeWhole(bytes.subarray(0, length), other), { code: 'INVALID_BATCH' });
    }
    assert.throws(() => decodeWhole(Buffer.concat([bytes, bytes]), other), { code: 'INVALID_BATCH' });
    for (const file of [origin, other]) {
      file.close();
    }
  });
});
