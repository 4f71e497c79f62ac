/** Reads the active request version from a stored state, for code that runs before a node has loaded that state. */

/** The name of the library's record. It is absent at version 1, and otherwise a little-endian u32. */
export const VERSION_RECORD = 'version';

export function requestVersionIn(record: Uint8Array | null | undefined): number {
  return record ? Buffer.from(record).readUInt32LE() : 1;
}
