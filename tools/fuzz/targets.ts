/** The module of each fuzz target. */

export type TargetName = 'codec' | 'disk' | 'sockets';

export const TARGETS: Readonly<Record<TargetName, string>> = {
  codec: new URL('codec/codec-target.ts', import.meta.url).href,
  disk: new URL('disk/disk-target.ts', import.meta.url).href,
  sockets: new URL('sockets/sockets-target.ts', import.meta.url).href,
};

/** Safe: the keys of `TARGETS` are the target names. */
export const TARGET_NAMES: readonly TargetName[] = Object.keys(TARGETS) as TargetName[];
