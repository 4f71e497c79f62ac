import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';

/** Imports a module in a new process that can load no native addon, and returns the specifiers that it has resolved. */
async function importsOf(specifier: string): Promise<string[]> {
  const program = `const specifiers = [];
    process.getBuiltinModule('node:module').registerHooks({
      resolve: (specifier, context, next) => (specifiers.push(specifier), next(specifier, context)),
    });
    await import(${JSON.stringify(import.meta.resolve(specifier))});
    console.log(JSON.stringify(specifiers));`;
  const flags = [...SOURCE_FLAGS, '--no-addons', '--input-type=module', '-e', program];
  return JSON.parse((await promisify(execFile)(process.execPath, flags)).stdout);
}

test('a process that only has a client loads no store and no native addon', async () => {
  const STORES = ['zlayer-consensus-lmdb', 'sorted-btree'];
  const [client, store] = await Promise.all(['zlayer-coordination', 'zlayer-coordination/store'].map(importsOf));
  const storesIn = (specifiers: string[] = []): string[] => STORES.filter((name) => specifiers.includes(name));
  assert.deepEqual([storesIn(client), storesIn(store)], [[], STORES]);
});
