/** Checks what the packages publish, after `npm run build`: that every entry point leads somewhere, and its types too. */
import { execFile } from 'node:child_process';
import { globSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

const folder = mkdtempSync(join(tmpdir(), 'exports-'));
try {
  await Promise.all(globSync('packages/{cli,consensus,coordination,etcd,lmdb,sqlite,testing}').map(checkPackage));
} finally {
  rmSync(folder, { recursive: true });
}

async function checkPackage(path: string): Promise<void> {
  // Its scripts would build it once more.
  const tarball = await run('npm', 'pack', `./${path}`, '--ignore-scripts', '--silent', '--pack-destination', folder);
  await run('attw', join(folder, tarball.trim()), '--profile', 'esm-only');
  // Not of the packed files: the sources, which only this repository uses, are not among them.
  await run('publint', '--strict', '--pack', 'false', path);
}

/** What it prints matters to others only when it fails. */
async function run(command: string, ...args: readonly string[]): Promise<string> {
  try {
    return (await promisify(execFile)(command, args)).stdout;
  } catch (error) {
    // A cast: an error of a process has what that has printed.
    const { stdout = '', stderr = '' } = error as { readonly stdout?: string; readonly stderr?: string };
    process.stderr.write(`${stdout}${stderr}`);
    throw error;
  }
}
