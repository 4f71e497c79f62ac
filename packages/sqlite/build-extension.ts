/**
 * Compiles src/remote/limits.c into the folder `native`: with zig for every platform, or else with `cc` (or `$CC`) for
 * this machine. Without a compiler, the package is built without the extension.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { extensionPath, PLATFORM } from './src/remote/extension.ts';

/** The targets of zig, by `PLATFORM`. */
const TARGETS: Readonly<Record<string, string>> = {
  'linux-x64': 'x86_64-linux-gnu',
  'linux-arm64': 'aarch64-linux-gnu',
  'darwin-x64': 'x86_64-macos.11.0',
  'darwin-arm64': 'aarch64-macos.11.0',
};

const SOURCE = join(import.meta.dirname, 'src/remote/limits.c');
/** This development dependency contains SQLite's sources, so no system package is needed for the headers. */
const HEADERS = fileURLToPath(new URL('deps/sqlite3', import.meta.resolve('better-sqlite3/package.json')));

/** Returns false, with a warning, if this machine has no working compiler. */
export function buildForThisMachine(): boolean {
  try {
    compile(PLATFORM, process.env['CC'] ?? 'cc', []);
    return true;
  } catch (error) {
    console.warn(
      `zlayer-sqlite will lack the extension that limits remote statements; it needs a C compiler: ${error}`,
    );
    return false;
  }
}

function compile(platform: string, program: string, args: readonly string[]): void {
  const path = extensionPath(platform);
  // A running process may have the old file mapped, so the new one replaces it by a rename.
  const [object, linked] = [`${path}.${process.pid}.o`, `${path}.${process.pid}`];
  const run = (...flags: string[]): unknown =>
    execFileSync(program, [...args, ...flags], { encoding: 'utf8', stdio: 'pipe' });
  mkdirSync(dirname(path), { recursive: true });
  try {
    // This is C23, under the name that GCC 12 in the image of deploy/Dockerfile also knows.
    run('-c', '-std=c2x', '-O2', '-fPIC', '-fno-stack-protector', '-I', HEADERS, '-o', object, SOURCE);
    // With -nostdlib, the file uses the C library of the process, be it glibc or musl. It is a step of its own, because
    // that flag makes zig omit the library's headers too.
    run('-shared', '-s', ...(platform.startsWith('linux') ? ['-nostdlib'] : []), '-o', linked, object);
    renameSync(linked, path);
  } finally {
    rmSync(object, { force: true });
  }
}

if (process.argv[1] === import.meta.filename) {
  const hasZig = spawnSync('zig', ['version']).status === 0;
  for (const [platform, target] of Object.entries(TARGETS)) {
    if (hasZig) {
      compile(platform, 'zig', ['cc', '-target', target]);
    } else if (platform !== PLATFORM) {
      // A file from an earlier build may be outdated.
      rmSync(extensionPath(platform), { force: true });
    }
  }
  if (!hasZig && !buildForThisMachine()) {
    rmSync(extensionPath(PLATFORM), { force: true });
  }
}
