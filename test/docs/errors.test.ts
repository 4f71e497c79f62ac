/** The way to recognize an error that docs/reference/errors.md describes. The type check is part of these tests. */
import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { BusyError, ConsensusError } from 'zlayer-consensus';
import { CoordinationError, RevisionCompactedError } from 'zlayer-coordination';
import { NoReplicaError } from 'zlayer-groups';
import { ROOT } from '../../tools/package/workspaces.ts';
import { SAMPLE_ERRORS } from '../support/sample-errors.ts';
import { readRepositoryFile } from './markdown.ts';

function detailOf(error: unknown): number | readonly string[] | null {
  assert.ok(ConsensusError.is(error));
  switch (error.code) {
    case 'BUSY':
      return error.retryAfterMs;
    case 'COMPACTED':
      return error.compactRevision;
    case 'NO_REPLICA':
      return error.addresses;
    default:
      // @ts-expect-error: only `BUSY` has this field
      return error.retryAfterMs;
  }
}

/** Checked by the compiler only. */
export function constructWithoutFields(): unknown[] {
  return [
    // @ts-expect-error: the code has a class of its own
    new ConsensusError('TIMEOUT', ''),
    // @ts-expect-error: the code has a class of its own
    new CoordinationError('COMPACTED', ''),
  ];
}

test('a check of the code narrows an error of any package to its fields', () => {
  const errors = [new BusyError('requests', '', 5), new RevisionCompactedError(7, ''), new NoReplicaError('', ['a:1'])];
  assert.deepEqual(errors.map(detailOf), [5, 7, ['a:1']]);
});

test('no guide or example recognizes one of our errors with instanceof', () => {
  const ofPackages = '(Consensus|Coordination|RevisionCompacted|NoGroup|NoReplica|ReplicaFile)Error';
  const names = [ofPackages, ...Object.values(SAMPLE_ERRORS).map((create) => create().name)];
  const pattern = new RegExp(`instanceof (${names.join('|')})`);
  const files = globSync(['docs/**/*.md', 'packages/*/README.md', 'examples/**/*.{ts,md}'], { cwd: ROOT });
  assert.ok(files.length > 0);
  assert.deepEqual(
    files.filter((file) => pattern.test(readRepositoryFile(file))),
    [],
  );
});
