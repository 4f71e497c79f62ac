/** Scans all keys at one revision, yielding to the event loop between pages. */

import { crc32 } from 'node:zlib';
import type { CoordinationStateMachine, KeyValue } from 'zlayer-coordination';
import { nextTurn } from '../system/timers.ts';

const FIRST_KEY = Uint8Array.of(0);
const NO_END = Uint8Array.of(0);
const KEYS_PER_PAGE = 500;

/** @throws RevisionCompactedError if the revision is compacted during the scan */
export async function* scanKeys(
  state: CoordinationStateMachine,
  revision: number,
): AsyncGenerator<readonly KeyValue[], void, undefined> {
  let key: Uint8Array = FIRST_KEY;
  for (;;) {
    const { keyValues, hasMore } = state.range({ type: 'range', key, end: NO_END, revision, limit: KEYS_PER_PAGE });
    yield keyValues;
    const last = keyValues.at(-1);
    if (!hasMore || last === undefined) {
      return;
    }
    // Continue at the smallest key after the last one.
    key = Buffer.concat([last.key, FIRST_KEY]);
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
