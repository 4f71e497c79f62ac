/** Reads the active versions from a stored state, for code that runs before a node has loaded that state. */

/** The names of the library's records. Each is absent at version 1, and otherwise a little-endian u32. */
export const REQUEST_VERSION_RECORD = 'version';
export const CLUSTER_VERSION_RECORD = 'cluster';

export function versionIn(record: Uint8Array | null | undefined): number {
  return record ? Buffer.from(record).readUInt32LE() : 1;
}
