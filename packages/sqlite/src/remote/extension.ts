/**
 * Finds the compiled extension limits.c, which build-extension.ts puts into the package. Import this module dynamically,
 * so that only applications with the option `remote` need a test runner or bundler that supports `import.meta`.
 */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';

export const PLATFORM: string = `${process.platform}-${process.arch}`;

/** @throws Error (`MODULE_NOT_FOUND`) in a bundle that runs without the installed package */
export function extensionPath(platform: string): string {
  // In a bundle, this file is outside the package, and may have no URL.
  const { resolve } = process.getBuiltinModule('node:module').createRequire(import.meta.url ?? `${process.cwd()}/`);
  const name = `limits-${platform}.${platform.startsWith('darwin') ? 'dylib' : 'so'}`;
  return join(dirname(resolve('zlayer-sqlite/package.json')), 'native', name);
}

/** @throws Error if the package does not have the extension for this machine */
export function findExtension(): string {
  let missing: string;
  try {
    const path = extensionPath(PLATFORM);
    if (existsSync(path)) {
      return path;
    }
    missing = `${path} does not exist`;
  } catch {
    missing = 'zlayer-sqlite is not in node_modules';
  }
  throw new Error(
    `remote SQL needs the extension that limits statements on ${PLATFORM}, but ${missing}. Install a tarball of zlayer-sqlite that ` +
      'was packed with zig, or with a C compiler on this platform. Or set statementLimitMs to Infinity, which lets one ' +
      'statement block the process for any time, and use no migrationCredentials',
  );
}
