import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';

const MODULE = new URL('../../src/app/fingerprint.ts', import.meta.url).href;

for (const [title, input] of Object.entries({
  'a million numbers': 'new Array(1e6).fill(1)',
  'a string of eight million control characters': '"\\0".repeat(8e6)',
  'a Set of half a million numbers': 'new Set(new Array(5e5).keys())',
})) {
  test(`the fingerprint of ${title} fits in a small heap`, async () => {
    const program = `import { fingerprintOf } from '${MODULE}'; console.log(fingerprintOf({ input: ${input} }).length);`;
    const flags = ['--max-old-space-size=48', '--conditions=zlayer-source', '--input-type=module'];
    const { stdout } = await promisify(execFile)(process.execPath, [...flags, '--eval', program]);
    assert.equal(stdout.trim(), '24');
  });
}
