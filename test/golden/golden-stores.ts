/** All kinds of data that a release stores on disk. */
import { goldenLogFiles } from './golden-log-files.ts';
import { goldenSharedLog } from './golden-shared-log.ts';
import { GOLDEN_SNAPSHOTS } from './golden-snapshots.ts';
import { goldenState } from './golden-state.ts';
import type { GoldenStore } from './golden-store.ts';

export const GOLDEN_STORES: readonly GoldenStore[] = [
  goldenLogFiles,
  goldenSharedLog,
  goldenState,
  ...GOLDEN_SNAPSHOTS,
];

/** In the directory of a version, each store has a data directory and a file with its expected contents. */
export function expectedPath(versionPath: string, { name }: GoldenStore): string {
  return `${versionPath}/${name}.json`;
}

export function dataPath(versionPath: string, { name }: GoldenStore): string {
  return `${versionPath}/${name}`;
}
