/** Reads the active versions and the budget from a stored state, for code that runs outside of an entry. */

/** The names of the library's records. Each is absent at version 1, and otherwise a little-endian u32. */
export const REQUEST_VERSION_RECORD = 'version';
export const CLUSTER_VERSION_RECORD = 'cluster';

export function versionIn(record: Uint8Array | null | undefined): number {
  return record ? Buffer.from(record).readUInt32LE() : 1;
}

/** A little-endian u32, which is absent if there is no budget. */
export const BUDGET_RECORD = 'budget';

export function budgetIn(record: Uint8Array | null): number {
  return record ? Buffer.from(record).readUInt32LE() : Number.POSITIVE_INFINITY;
}
