import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const directories: string[] = [];

process.on('exit', () => {
  for (const directory of directories) {
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  }
});

/** Creates an empty directory. It is removed when the process exits, so after the hooks that stop its users. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-test-'));
  directories.push(directory);
  return directory;
}
