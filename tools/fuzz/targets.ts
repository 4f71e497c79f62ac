/** The module of each fuzz target. */

export type TargetName = 'codec' | 'disk' | 'sockets';

export const TARGETS: Readonly<Record<TargetName, string>> = {
  codec: new URL('targets/codec-target.ts', import.meta.url).href,
  disk: new URL('targets/disk-target.ts', import.meta.url).href,
  sockets: new URL('targets/sockets-target.ts', import.meta.url).href,
};

/** Safe: the keys of `TARGETS` are the target names. */
export const TARGET_NAMES: readonly TargetName[] = Object.keys(TARGETS) as TargetName[];
