import assert from 'node:assert/strict';
import { test } from 'node:test';
import { storageFailure } from '../../src/adapters/system/file-io.ts';

test('suggests a retry for a full disk, which also applies to a backup', () => {
  for (const code of ['ENOSPC', 'EDQUOT']) {
    assert.match(storageFailure('write it', '/backups', { code }).message, /, then try again$/);
  }
});
