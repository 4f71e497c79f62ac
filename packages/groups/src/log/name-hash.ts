/**
 * A group's ID is an index of the catalogue's log, so a second history of that log, as after a revert of volumes, can
 * give it to another group. The *name hash*, a hash of the kind and the key, tells the two apart. A replica stores it
 * in its cluster ID:
 *
 *   group-ID          before cluster version 7
 *   group-ID/HASH     from then on, with 13 hexadecimal digits
 */

import type { GroupId } from './group-image.ts';

/** An integer of 52 bits, so that it is encoded and compared as cheaply as an ID. */
export type NameHash = number;

export const NAME_HASH_DIGITS = 13;

export function nameHashText(hash: NameHash): string {
  return hash.toString(16).padStart(NAME_HASH_DIGITS, '0');
}

export function groupClusterId(group: GroupId, hash: NameHash | undefined): string {
  return hash === undefined ? `group-${group}` : `group-${group}/${nameHashText(hash)}`;
}

/** Returns the name hash in the cluster ID of a group, if it has one. */
export function nameHashIn(clusterId: string | null): NameHash | undefined {
  const digits = /^group-\d+\/([0-9a-f]{13})/.exec(clusterId ?? '')?.[1];
  return digits === undefined ? undefined : Number.parseInt(digits, 16);
}

/** True if both hashes are known, and prove that they belong to different groups. */
export function areOtherNames(a: NameHash | undefined, b: NameHash | undefined): boolean {
  return a !== b && a !== undefined && b !== undefined;
}
