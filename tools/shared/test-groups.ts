/**
 * Decides which test files share a process. Loading and warming up the library takes longer than the tests of most
 * files, so the fast files that leave the process alone are loaded together, one process per folder. Their tests still
 * run one after the other.
 */

/** The tests of one package, or one folder of the tests of the library, the tools or the repository. */
const SHARED_FOLDER = /^((packages\/consensus\/)?test\/[^/]+|tools\/[^/]+|packages\/[^/]+\/test)\//;

/** Signs that a file could affect another one, or be affected by it. */
const NEEDS_OWN_PROCESS: readonly RegExp[] = [
  // A hook outside `describe` would also run for the tests of other files.
  /^(before|after)(Each)?\(/m,
  // After a top-level `await`, tests would be declared while those of other files run.
  /^(\S.* = )?await /m,
  /\b(process|globalThis)\.|\bgc\(|\bmock\.timers\b/,
  // These tests mostly wait, so they overlap with others if they have their own process.
  /REAL_TIME|\bstart-node\.ts'|from 'node:(?!assert|buffer|crypto|events|fs|os|path|stream|test|url|util|zlib)/,
];

/**
 * Partitions `paths`, which are relative to the repository, into the lists of files that share a process.
 * @param read Returns the text of a file.
 */
export function groupTestFiles(
  paths: readonly string[],
  read: (path: string) => string,
): readonly (readonly string[])[] {
  const groups = Map.groupBy(paths, (path) => {
    const folder = SHARED_FOLDER.exec(path)?.[0];
    if (folder === undefined || path.endsWith('.slow.test.ts')) {
      return path;
    }
    const source = read(path);
    return NEEDS_OWN_PROCESS.some((sign) => sign.test(source)) ? path : folder;
  });
  return [...groups.values()];
}
