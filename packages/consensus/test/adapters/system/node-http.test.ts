import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

test('importing the library loads neither the client behind fetch nor TLS', () => {
  const program = `
    await import('zlayer-consensus');
    console.log(process.moduleLoadList.filter((name) => /deps\\/undici|^NativeModule _tls_wrap$/.test(name)).join());
  `;
  const args = ['--conditions=zlayer-source', '--input-type=module', '--eval', program];
  assert.equal(execFileSync(process.execPath, args, { encoding: 'utf8' }).trim(), '');
});
