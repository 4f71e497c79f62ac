/** The recorded data of each release. `record.ts` describes its layout. */
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { extractSync } from 'tar';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { watchVersions } from '../../packages/consensus/test/support/cluster-versions.ts';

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

/** Omits locks and preallocated segments, which a node recreates. */
export function copyData(from: string, to: string): void {
  cpSync(from, to, { recursive: true, filter: (path) => !/^(lock\.|spare$)/.test(basename(path)) });
}

/** Extracts an archive, such as `sqlite.data`, into a temporary directory. */
export function unpack(t: TestContext, release: string, archive: string): string {
  return extract(release, archive, newDirectory(t));
}

/** Extracts an archive into `cwd`, and returns that. */
export function extract(release: string, archive: string, cwd: string): string {
  mkdirSync(cwd, { recursive: true });
  // Log segments consist mostly of zeros.
  extractSync({
    file: join(release, `${archive}.tar.gz`),
    cwd,
    strict: true,
    maxDecompressionRatio: Number.POSITIVE_INFINITY,
  });
  return cwd;
}

/** Returns the cluster version that a data directory records. */
export function formatOf(directory: string): unknown {
  return JSON.parse(readFileSync(join(directory, 'begun.json'), 'utf8')).format;
}

/** Returns the cluster version of each command that is applied from now on, by its input. */
export function watchCommands(t: TestContext): ReadonlyMap<unknown, number> {
  const versions = new Map<unknown, number>();
  const { apply } = MemStateMachine.prototype;
  t.mock.method(MemStateMachine.prototype, 'apply', function (this: unknown, commands: Parameters<typeof apply>[0]) {
    const watched = watchVersions(commands, (request, version) => void versions.set(Object(request).input, version));
    return apply.call(this, watched);
  });
  return versions;
}
