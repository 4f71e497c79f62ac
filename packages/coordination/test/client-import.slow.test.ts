import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';

/** Imports a module in a new process, which fails if that loads a native addon. */
function importWithoutAddons(specifier: string): Promise<unknown> {
  const program = `await import(${JSON.stringify(import.meta.resolve(specifier))})`;
  return promisify(execFile)(process.execPath, [...SOURCE_FLAGS, '--no-addons', '--input-type=module', '-e', program]);
}

test('a process that only has a client needs no native addon', async () => {
  await importWithoutAddons('zlayer-coordination');
  await assert.rejects(importWithoutAddons('zlayer-coordination/store'));
});
