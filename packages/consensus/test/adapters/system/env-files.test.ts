import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../../../test/support/temporary-directory.ts';
import { checkEnvFiles } from '../../../src/adapters/system/env-files.ts';

const TEXT = 'export APP_DIRECTORY=ledger\nAPP_TOKEN=secret\n';

function fileWith(content: string | Uint8Array): string {
  const path = join(temporaryDirectory(), '.env');
  writeFileSync(path, content);
  return path;
}

test('a file that loses a setting is refused with the cause, under each spelling of the flag', () => {
  for (const [content, cause] of [
    [`\ufeff${TEXT}`, /\.env, because it has a byte order mark/],
    [`A=1\n\ufeff${TEXT}`, /it has a byte order mark/],
    [Buffer.from(`\ufeff${TEXT}`, 'utf16le'), /it is UTF-16/],
    [Buffer.from(TEXT, 'utf16le').swap16(), /it is UTF-16/],
    [`# The ledger\n${TEXT}`.replaceAll('\n', '\r'), /it ends lines with CR alone/],
  ] as const) {
    const path = fileWith(content);
    for (const args of [
      [`--env-file=${path}`],
      ['--env-file', path],
      ['--no-warnings', `--env-file-if-exists=${path}`],
    ]) {
      assert.throws(() => checkEnvFiles(args), cause);
    }
  }
});

test('a file that gives its settings is accepted, and so is a missing one or a device', () => {
  const contents = [TEXT, TEXT.replaceAll('\n', '\r\n'), Buffer.from(`# für\n${TEXT}`, 'latin1'), 'A=1\r', ''];
  const paths = [...contents.map(fileWith), join(temporaryDirectory(), 'missing'), '/dev/null'];
  checkEnvFiles(paths.map((path) => `--env-file-if-exists=${path}`));
});
