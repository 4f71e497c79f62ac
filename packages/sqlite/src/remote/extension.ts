/** Provides the extension limits.c as a file that SQLite can load. */
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { randomId } from '../system/random-id.ts';
import { COMPILED, readSource } from './extension-files.ts';

export const MACHINE: string = `${process.platform}-${process.arch}`;

let binary: Uint8Array | null = null;

/**
 * Writes the extension into a node's data directory, and returns its path.
 * @throws Error if the package does not contain it for this machine, and it cannot be compiled
 */
export function installExtension(directory: string): string {
  const embedded = COMPILED[MACHINE];
  binary ??= embedded === undefined ? compileExtension() : Buffer.from(embedded, 'base64');
  const path = resolve(directory, 'remote-limits.so');
  // A previous process that is still running may have the old file mapped.
  const temporary = `${path}.${randomId(8)}`;
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  writeFileSync(temporary, binary, { mode: 0o600 });
  renameSync(temporary, path);
  return path;
}

/** @throws Error if there is no working C compiler */
export function compileExtension(): Uint8Array {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-'));
  const path = join(directory, 'limits.so');
  // The file then names no particular C library, and uses that of the process.
  const linking = process.platform === 'linux' ? ['-nostdlib', '-fno-stack-protector'] : [];
  const args = ['-O2', '-s', '-shared', '-fPIC', ...linking, '-o', path, '-x', 'c', '-'];
  try {
    const { execFileSync } = process.getBuiltinModule('node:child_process');
    execFileSync(process.env['CC'] ?? 'cc', args, { input: readSource(), stdio: 'pipe' });
    return readFileSync(path);
  } catch (cause) {
    const advice = `install a C compiler here, or pack zlayer-sqlite on ${MACHINE} with one`;
    throw new Error(`cannot compile the SQLite extension that the option \`remote\` needs: ${advice}`, { cause });
  } finally {
    rmSync(directory, { recursive: true });
  }
}
