import assert from 'node:assert/strict';
import { test } from 'node:test';
import { storageFailure } from '../../src/storage/file-io.ts';

test('the cure for a full disk also fits a backup, for which no node stopped', () => {
  for (const code of ['ENOSPC', 'EDQUOT']) {
    assert.match(storageFailure('write it', '/backups', { code }).message, /, then try again$/);
  }
});
