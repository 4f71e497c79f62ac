import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isDamaged } from '../src/database/migrations.ts';
import { scrubContinuously } from '../src/file/scrub.ts';
import { ReplicaFileError } from '../src/index.ts';

const [DAMAGE, OTHER] = [new ReplicaFileError('DIVERGED', 'page 2 is damaged'), new Error('too many open files')];

function failingWith(errors: Error[]) {
  const closing = new AbortController();
  const verifyChunk = (): never => {
    if (errors.length === 1) {
      closing.abort();
    }
    throw errors.shift();
  };
  return { closed: closing.signal, chunkCount: 1, verifyChunk };
}

test('the scrub reports every error, and continues', async () => {
  const reported: unknown[] = [];
  await scrubContinuously(failingWith([OTHER, DAMAGE]), 1, (error) => reported.push(error));
  assert.deepEqual(reported, [OTHER, DAMAGE]);
});

test('a scrub that was to explain an error reports its own failure too', async () => {
  const symptom = new TypeError('migration 001 was modified');
  assert.equal(await isDamaged(failingWith([DAMAGE]), symptom), true);
  await assert.rejects(isDamaged(failingWith([OTHER]), symptom), { errors: [symptom, OTHER] });
});
