import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { freeAddresses } from '../../../test/support/free-addresses.ts';

const DEADLINE_MS = 60_000;

test('the README program prints the documented output', async () => {
  const text = readFileSync(new URL('../README.md', import.meta.url), 'utf8');
  const [, program, output] = /```ts\n(.*?)```.*?```text\n(.*?)```/s.exec(text) ?? [];
  assert.ok(program !== undefined);
  const addresses = await freeAddresses(3);
  const code = program.replaceAll(/127\.0\.0\.1:900(\d)/g, (_address, id) => addresses[id - 1] ?? '');
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ['--conditions=zlayer-source', '--input-type=module-typescript', '--eval', code],
    // Run inside the package, so that its own name resolves.
    { cwd: fileURLToPath(new URL('..', import.meta.url)), timeout: DEADLINE_MS },
  );
  assert.equal(stdout, output);
});
