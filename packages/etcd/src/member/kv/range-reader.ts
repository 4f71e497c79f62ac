/**
 * Reads a range of keys, and adds the total number of keys in the range, which etcd's responses always include.
 *
 * The store can count quickly only near its current revision. But a client that pages through a range asks for the same
 * revision and the same range end each time, so the count for a page can be derived from the count for an earlier page.
 */
import { type RangeRequest, type RangeResponse, RevisionCompactedError } from 'zlayer-coordination';
import type { StepwiseReader } from 'zlayer-coordination/store';
import { keyAfter } from './scan-keys.ts';

type State = Pick<StepwiseReader, 'range'>;

/** The number of keys from `key` to the end of a range. */
interface KnownCount {
  readonly key: Uint8Array;
  readonly count: number;
}

/** The number of ranges whose count is remembered. The least recently used is dropped. */
const COUNTS_MAX = 256;

export class RangeReader {
  readonly #state: State;
  /** The counts from earlier pages, by revision and range end. */
  readonly #counts = new Map<string, KnownCount>();

  constructor(state: State) {
    this.#state = state;
  }

  /**
   * Reads the range as of the time of this call. The result is the same as from `state.range` with `withCount` set.
   * @throws CoordinationError as `state.range` does
   */
  async read(request: RangeRequest, signal?: AbortSignal): Promise<RangeResponse> {
    const { key, end } = request;
    if (end !== undefined && isPage(request)) {
      const page = await this.#state.range({ ...request, withCount: false }, signal);
      const lastKey = page.keyValues.at(-1)?.key ?? key;
      const read = { key, next: keyAfter(lastKey), count: page.keyValues.length };
      try {
        const count = page.hasMore
          ? await this.#countAll(read, end, request.revision || page.revision, signal)
          : read.count;
        return { ...page, count };
      } catch (error) {
        // A read of the current revision must not fail because of a concurrent compaction, so it is retried.
        if (!(error instanceof RevisionCompactedError)) {
          throw error;
        }
      }
    }
    return await this.#state.range({ ...request, withCount: true }, signal);
  }

  /**
   * Counts the keys in `[read.key, end)`. `read` describes the page that was just read: it has `read.count` keys, and
   * covers `[read.key, read.next)`.
   */
  async #countAll(
    read: KnownCount & { readonly next: Uint8Array },
    end: Uint8Array,
    revision: number,
    signal?: AbortSignal,
  ): Promise<number> {
    const name = `${revision} ${Buffer.from(end).toString('latin1')}`;
    const known = this.#counts.get(name);
    let count: number;
    if (known === undefined) {
      count = read.count + (await this.#count(read.next, end, revision, signal));
    } else if (Buffer.compare(known.key, read.key) <= 0) {
      count = known.count - (await this.#count(known.key, read.key, revision, signal));
    } else {
      count = known.count + (await this.#count(read.key, known.key, revision, signal));
    }
    this.#counts.delete(name);
    this.#counts.set(name, { key: read.next, count: count - read.count });
    if (this.#counts.size > COUNTS_MAX) {
      const [oldest = ''] = this.#counts.keys();
      this.#counts.delete(oldest);
    }
    return count;
  }

  async #count(key: Uint8Array, end: Uint8Array, revision: number, signal?: AbortSignal): Promise<number> {
    // Handle an empty range here, because the store would read an `end` of one zero byte as no upper bound.
    if (Buffer.compare(key, end) === 0) {
      return 0;
    }
    const { count } = await this.#state.range({ type: 'range', key, end, revision, isCountOnly: true }, signal);
    return count ?? 0;
  }
}

/**
 * True if the request reads its range in ascending key order and without filters. A client can then request the next
 * page by starting after the last key that it has received.
 */
function isPage({ sortBy = 'key', isDescending = false, isCountOnly = false, ...request }: RangeRequest): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  const isFiltered = Boolean(minModRevision || maxModRevision || minCreateRevision || maxCreateRevision);
  return sortBy === 'key' && !isDescending && !isFiltered && !isCountOnly;
}
