/** The recorded data of each release. `record.ts` describes its layout. */
import { cpSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { extractSync } from 'tar';

export const RELEASE_NAME: RegExp = /^\d+\.\d+\.\d+$/;

/** The directories of the releases, oldest first. */
export const RELEASES: readonly string[] = readdirSync(import.meta.dirname)
  .filter((name) => RELEASE_NAME.test(name))
  .sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))
  .map((name) => join(import.meta.dirname, name));

export const NEWEST_RELEASE: string = RELEASES.at(-1) ?? '';

/** Returns the names of the products that have an archive with this suffix. */
export function archivesIn(release: string, suffix: 'data' | 'traffic'): readonly string[] {
  return readdirSync(release)
    .filter((name) => name.endsWith(`.${suffix}.tar.gz`))
    .map((name) => name.slice(0, name.indexOf('.')));
}

export function newDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-golden-'));
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

/** Tests work on copies, because reading may modify the files. */
export function copyOf(t: TestContext, path: string): string {
  const directory = newDirectory(t);
  cpSync(path, directory, { recursive: true });
  return directory;
}

/** Extracts an archive, such as `sqlite.data`, into a temporary directory. */
export function unpack(t: TestContext, release: string, archive: string): string {
  const cwd = newDirectory(t);
  // Log segments consist mostly of zeros.
  extractSync({
    file: join(release, `${archive}.tar.gz`),
    cwd,
    strict: true,
    maxDecompressionRatio: Number.POSITIVE_INFINITY,
  });
  return cwd;
}
