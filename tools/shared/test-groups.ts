/**
 * Decides which test files share a process. Loading and warming up the library takes longer than the tests of most
 * files, so files that run in virtual time and leave the process alone are loaded together, one process per folder.
 */

/** The folders whose fast tests run in virtual time. */
const SHARED_FOLDER = /^packages\/consensus\/test\/(apply|base|cluster|codec|core|engine|node|paper|rpc|snapshot)\//;

/** Signs that a file could affect another one, or be affected by it. */
const NEEDS_OWN_PROCESS: readonly RegExp[] = [
  // A hook outside `describe` would also run for the tests of other files.
  /^(before|after)(Each)?\(/m,
  // After a top-level `await`, tests would be declared while those of other files run.
  /^(\S.* = )?await /m,
  /\b(process|globalThis)\.|\bgc\(|\bmock\.timers\b/,
  /REAL_TIME|\bstart-node\.ts'|from 'node:(?!assert|test|util|buffer)/,
];

/**
 * Partitions `paths`, which are relative to the repository, into the lists of files that share a process.
 * @param read Returns the text of a file, or `null` if there is no such file.
 */
export function groupTestFiles(
  paths: readonly string[],
  read: (path: string) => string | null,
): readonly (readonly string[])[] {
  const groups = Map.groupBy(paths, (path) => {
    const folder = SHARED_FOLDER.exec(path)?.[0];
    if (folder === undefined || path.endsWith('.slow.test.ts')) {
      return path;
    }
    const source = read(path);
    return source === null || NEEDS_OWN_PROCESS.some((sign) => sign.test(source)) ? path : folder;
  });
  return [...groups.values()];
}
