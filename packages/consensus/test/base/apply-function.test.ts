import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SAMPLE_ERRORS } from '../../../../test/support/sample-errors.ts';
import { FailedRequest } from '../../src/base/ports/apply-function.ts';
import { openMap, put } from '../adapters/storage/memory/mem-state-support.ts';

const STOPPING_CODES = [
  'CORRUPTION',
  'FATAL',
  'IDENTITY',
  'NO_SPACE',
  'REPLAY_DIFFERS',
  'SNAPSHOT',
  'STOPPED',
  'STORAGE',
];

async function applyThrowing(error: Error): Promise<unknown> {
  const machine = await openMap({
    apply() {
      throw error;
    },
  });
  const [result] = await machine.apply([put(1, 'key', 'value')]);
  return result;
}

test('an exported error that apply throws fails only the request, unless it reports a failed node or store', async () => {
  for (const [code, create] of Object.entries(SAMPLE_ERRORS)) {
    for (const error of [create(), new Error('wrapped', { cause: create() })]) {
      if (STOPPING_CODES.includes(code)) {
        await assert.rejects(applyThrowing(error), /failed at entry 1:1: .* --skip-entry 1`/s, code);
      } else {
        assert.ok((await applyThrowing(error)) instanceof FailedRequest, code);
      }
    }
  }
});
