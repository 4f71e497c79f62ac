/** Where in a data directory a restore builds. */
export const UNFINISHED_RESTORE = 'unfinished-restore';

/** By the names in a data directory. */
export function isHalfRestored(names: readonly string[]): boolean {
  return names.includes(UNFINISHED_RESTORE) && !names.includes('log');
}
