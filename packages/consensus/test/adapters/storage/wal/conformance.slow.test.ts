import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { skippedCases } from '../../../../../../test/support/skipped-cases.ts';
import { runSuite } from '../../../../../testing/src/conformance/conformance-suite.ts';
import { logStoreSuite } from '../../../../../testing/src/conformance/log-store/suite.ts';
import { diskFixture, MemoryFixture } from './conformance-fixtures.ts';

describe('FileLogStore on the real file system', () => {
  runSuite(
    logStoreSuite({ persistent: true, capabilities: ['corruption', 'lock'], create: () => diskFixture() }),
    test,
  );
});

describe('FileLogStore on a simulated disk', () => {
  const capabilities = ['crash', 'crash-points', 'faults', 'corruption'] as const;
  const suite = logStoreSuite({ persistent: true, capabilities, create: () => new MemoryFixture(8 * 1024 * 1024) });
  runSuite(suite, test);

  test('skips only the lock cases, which need the real file system', () => {
    assert.ok(
      skippedCases(suite).every(({ reason }) => /second|open/.test(reason)),
      JSON.stringify(skippedCases(suite)),
    );
  });
});

describe('FileLogStore on a simulated disk, with many small segments', () => {
  // No 'faults' here: a fault could hit a background preallocation, which does not fail any write.
  const capabilities = ['crash', 'crash-points'] as const;
  runSuite(logStoreSuite({ persistent: true, capabilities, create: () => new MemoryFixture(4096) }), test);
});
