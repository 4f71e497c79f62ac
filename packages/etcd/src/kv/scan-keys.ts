/** Scans keys at one revision, yielding to the event loop between pages. */

import { crc32 } from 'node:zlib';
import type { CoordinationStateMachine, KeyValue, RangeRequest } from 'zlayer-coordination';
import { nextTurn } from '../system/timers.ts';

const ZERO = Uint8Array.of(0);
const ALL_KEYS = { key: ZERO, end: ZERO };
export const KEYS_PER_PAGE = 1000;

/** Returns the smallest key that is greater than `key`. */
export function keyAfter(key: Uint8Array): Uint8Array {
  return Buffer.concat([key, ZERO]);
}

/** @throws RevisionCompactedError if the revision is compacted during the scan */
export async function* scanKeys(
  state: Pick<CoordinationStateMachine, 'range'>,
  revision: number,
  range: Pick<RangeRequest, 'key' | 'end' | 'isKeysOnly'> = ALL_KEYS,
): AsyncGenerator<readonly KeyValue[], void, undefined> {
  let { key } = range;
  for (;;) {
    const { keyValues, hasMore } = state.range({ ...range, type: 'range', key, revision, limit: KEYS_PER_PAGE });
    yield keyValues;
    const last = keyValues.at(-1);
    if (!hasMore || last === undefined) {
      return;
    }
    key = keyAfter(last.key);
    await nextTurn();
  }
}

/**
 * Computes a checksum of all keys at a revision, for comparing members. The result does not depend on compactions.
 * @throws RevisionCompactedError if the revision is compacted during the scan
 */
export async function hashKeys(state: CoordinationStateMachine, revision: number): Promise<number> {
  let hash = 0;
  for await (const keyValues of scanKeys(state, revision)) {
    for (const each of keyValues) {
      hash = hashOf(each, hash);
    }
  }
  return hash;
}

function hashOf({ key, value, createRevision, modRevision, version, lease }: KeyValue, hash: number): number {
  const numbers = `${key.byteLength} ${value.byteLength} ${createRevision} ${modRevision} ${version} ${lease} `;
  return crc32(value, crc32(key, crc32(numbers, hash)));
}
