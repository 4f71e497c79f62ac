/**
 * Reads a range in key order without holding the event loop.
 *
 * A response with a limit must still count all keys of its range, and the store has no index for that. A client that
 * pages through a range asks for the same revision and the same end each time, so the count of one page follows from
 * that of an earlier one, and the range is scanned once instead of once per page.
 */
import {
  type CoordinationStateMachine,
  type RangeRequest,
  type RangeResponse,
  RevisionCompactedError,
} from 'zlayer-coordination';
import { nextTurn } from '../system/timers.ts';
import { KEYS_PER_PAGE, keyAfter, scanKeys } from './scan-keys.ts';

type State = Pick<CoordinationStateMachine, 'range'>;

/** The number of keys from `key` to the end of a range. */
interface KnownCount {
  readonly key: Uint8Array;
  readonly count: number;
}

/** The number of ranges whose count is remembered. The least recently used is dropped. */
const COUNTS_MAX = 256;

export class RangeReader {
  readonly #state: State;
  /** By revision and end of the range. */
  readonly #counts = new Map<string, KnownCount>();

  constructor(state: State) {
    this.#state = state;
  }

  /**
   * Returns what `state.range` returns with `withCount` at the time of this call.
   * @throws CoordinationError as `state.range` does
   */
  async read(request: RangeRequest): Promise<RangeResponse> {
    const { end } = request;
    if (end !== undefined && isPlainScan(request)) {
      try {
        return await this.#readInPages(request, end);
      } catch (error) {
        // A compaction overtook the scan. A read of the current revision must not fail for that, so repeat it in one
        // step. Its result is newer, and still falls within the call.
        if (!(error instanceof RevisionCompactedError)) {
          throw error;
        }
      }
    }
    return this.#state.range({ ...request, withCount: true });
  }

  async #readInPages(request: RangeRequest, end: Uint8Array): Promise<RangeResponse> {
    const { isCountOnly = false } = request;
    const limit = isCountOnly ? 1 : request.limit || Number.POSITIVE_INFINITY;
    const uncounted = { ...request, withCount: false, isCountOnly: false };
    const first = this.#state.range({ ...uncounted, limit: Math.min(limit, KEYS_PER_PAGE) });
    const revision = request.revision || first.revision;
    const keyValues = [...first.keyValues];
    const nextKey = (): Uint8Array => keyAfter(keyValues.at(-1)?.key ?? request.key);
    let { hasMore } = first;
    while (hasMore && keyValues.length < limit) {
      await nextTurn();
      const pageKeys = Math.min(limit - keyValues.length, KEYS_PER_PAGE);
      const page = this.#state.range({ ...uncounted, key: nextKey(), revision, limit: pageKeys });
      keyValues.push(...page.keyValues);
      ({ hasMore } = page);
    }
    const read = { key: request.key, next: nextKey(), count: keyValues.length };
    const count = hasMore ? await this.#countAll(read, end, revision) : read.count;
    return isCountOnly ? { ...first, keyValues: [], hasMore: false, count } : { ...first, keyValues, hasMore, count };
  }

  /** Counts the keys in `[read.key, end)`, of which the `read.count` before `read.next` have been read. */
  async #countAll(
    read: KnownCount & { readonly next: Uint8Array },
    end: Uint8Array,
    revision: number,
  ): Promise<number> {
    const name = `${revision} ${Buffer.from(end).toString('latin1')}`;
    const known = this.#counts.get(name);
    let count: number;
    if (known === undefined) {
      count = read.count + (await this.#scan(read.next, end, revision));
    } else if (Buffer.compare(known.key, read.key) <= 0) {
      count = known.count - (await this.#scan(known.key, read.key, revision));
    } else {
      count = known.count + (await this.#scan(read.key, known.key, revision));
    }
    this.#counts.delete(name);
    this.#counts.set(name, { key: read.next, count: count - read.count });
    if (this.#counts.size > COUNTS_MAX) {
      const [oldest = ''] = this.#counts.keys();
      this.#counts.delete(oldest);
    }
    return count;
  }

  async #scan(key: Uint8Array, end: Uint8Array, revision: number): Promise<number> {
    let count = 0;
    for await (const page of scanKeys(this.#state, revision, { key, end, isKeysOnly: true })) {
      count += page.length;
    }
    return count;
  }
}

/** True if the request returns the first keys of its range, so that it can be continued after any key. */
function isPlainScan({ sortBy = 'key', isDescending = false, ...request }: RangeRequest): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  const isFiltered = Boolean(minModRevision || maxModRevision || minCreateRevision || maxCreateRevision);
  return sortBy === 'key' && !isDescending && !isFiltered;
}
