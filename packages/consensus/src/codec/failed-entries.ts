/**
 * A running checksum over the indexes of the entries for which `apply` threw. Snapshots store it and nodes compare it.
 */

import type { LogIndex } from '../core/ids.ts';
import { crcOf } from './crc.ts';

export const NO_FAILED_ENTRIES = 0;

export function withFailedEntry(before: number, index: LogIndex): number {
  return crcOf([new Uint8Array(Float64Array.of(index).buffer)], before);
}
