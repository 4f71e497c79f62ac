/** Scans keys and leases, yielding to the event loop between pages. */

import { crc32 } from 'node:zlib';
import type { KeyValue } from 'zlayer-coordination';
import { type CoordinationStateMachine, KEYS_PER_STEP, type LeaseState } from 'zlayer-coordination/store';
import { nextTurn } from '../../system/timers.ts';

const ZERO = Uint8Array.of(0);

/** The size limit of a page of keys and values. The pair that reaches the limit is the last pair of the page. */
export const PAGE_BYTES: number = 1024 * 1024;

/** Returns the smallest key that is greater than `key`. */
export function keyAfter(key: Uint8Array): Uint8Array {
  return Buffer.concat([key, ZERO]);
}

/** Calls `read` with the last item of the previous page, and yields each page, until a page is not full. */
async function* pagesOf<Item>(
  read: (last: Item | undefined) => readonly Item[],
): AsyncGenerator<readonly Item[], void, undefined> {
  let page = read(undefined);
  yield page;
  while (page.length >= KEYS_PER_STEP) {
    await nextTurn();
    page = read(page.at(-1));
    yield page;
  }
}

/** Yields all keys at one revision. @throws RevisionCompactedError if the revision is compacted during the scan */
export async function* scanKeys(state: CoordinationStateMachine, revision: number): AsyncIterable<readonly KeyValue[]> {
  const request = { type: 'range', end: ZERO, revision, limit: KEYS_PER_STEP, limitBytes: PAGE_BYTES } as const;
  let key: Uint8Array = ZERO;
  for (;;) {
    const { keyValues, hasMore } = await state.stepwise.range({ ...request, key });
    yield keyValues;
    const last = keyValues.at(-1);
    if (!hasMore || last === undefined) {
      return;
    }
    key = keyAfter(last.key);
    await nextTurn();
  }
}

/** Yields the leases. A lease that is granted or revoked during the scan may be missing. */
export function scanLeases(state: Pick<CoordinationStateMachine, 'leases'>): AsyncIterable<readonly LeaseState[]> {
  return pagesOf((last: LeaseState | undefined) => state.leases(last?.lease, KEYS_PER_STEP));
}

/** Yields the keys of a lease. A key that is attached or detached during the scan may be missing. */
export function scanLeasedKeys(state: CoordinationStateMachine, lease: bigint): AsyncIterable<readonly Uint8Array[]> {
  return pagesOf((last: Uint8Array | undefined) => state.leasedKeys(lease, last && keyAfter(last), KEYS_PER_STEP));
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
