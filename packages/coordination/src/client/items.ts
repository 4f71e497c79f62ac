/** The application's view of the store: string keys, `Buffer` values and prefix ranges. */

import { types } from 'node:util';
import { OPERATIONS_MAX } from '../core/check-request.ts';
import type { KeyRange, KeyValue, TransactionRequest } from '../core/requests.ts';
import { CoordinationError } from '../errors.ts';
import type { WatchedRevision } from '../watch/watcher.ts';

/** A key with its value and metadata. */
export interface Item extends Omit<KeyValue, 'key' | 'value'> {
  readonly key: string;
  /** Call `toString()` to decode it as UTF-8. */
  readonly value: Buffer;
}

/** The result of `Keys.list`: an array in key order, with two further properties that are not enumerable. */
export interface ItemList extends ReadonlyArray<Item> {
  /**
   * The store's revision at which the items were read. To see later changes, watch from `revision + 1`. To read further
   * pages of the same state, pass this revision to `list`.
   */
  readonly revision: number;
  /** True if `limit` has cut off further keys. */
  readonly hasMore: boolean;
}

/** `T`, in which every key and value may also be a string. Strings are stored as UTF-8. */
export type WithStrings<T> = T extends Uint8Array
  ? Uint8Array | string
  : T extends object
    ? { readonly [Field in keyof T]: WithStrings<T[Field]> }
    : T;

/** The argument of `Keys.txn`. */
export type Transaction = WithStrings<Omit<TransactionRequest, 'type'>>;

/**
 * Converts the strings of a transaction to bytes. It leaves everything else to `checkRequest`.
 * @param depth The number of arrays that enclose `part`.
 * @throws CoordinationError `TOO_MANY_OPERATIONS` if it is nested deeper than a valid transaction can be
 */
export function withBytes(part: unknown, depth = 0): unknown {
  if (depth > OPERATIONS_MAX) {
    throw new CoordinationError(
      'TOO_MANY_OPERATIONS',
      `the transaction is nested deeper than ${OPERATIONS_MAX} levels`,
    );
  }
  if (Array.isArray(part)) {
    return part.map((each) => withBytes(each, depth + 1));
  }
  if (typeof part !== 'object' || part === null) {
    return part;
  }
  const converted = Object.entries(part).map(([name, value]) => {
    const isValueOperand = name === 'operand' && Object(part)['field'] === 'value';
    const isBytesField = ['key', 'end', 'value'].includes(name) || isValueOperand;
    if (isBytesField && (typeof value === 'string' || types.isUint8Array(value))) {
      return [name, Buffer.from(value)];
    }
    return [name, ['compare', 'success', 'failure'].includes(name) ? withBytes(value, depth) : value];
  });
  return Object.fromEntries(converted);
}

/** A change to one key. `previous` is `null` if the key did not exist or `withPrevious` was not set. */
export type ItemEvent =
  | { readonly type: 'put'; readonly key: string; readonly item: Item; readonly previous: Item | null }
  | { readonly type: 'delete'; readonly key: string; readonly item: null; readonly previous: Item | null };

/** All changes of one revision to the watched keys. See `WatchedRevision`. */
export interface WatchedItems extends Omit<WatchedRevision, 'events'> {
  readonly events: readonly ItemEvent[];
}

/**
 * Converts a stored pair to an `Item`. The value is copied, because the state and other watches may share it, and the
 * application may modify an item.
 */
export function itemOf({ key, value, ...rest }: KeyValue): Item {
  return { key: textOf(key), value: Buffer.from(value), ...rest };
}

export async function* itemsOf(watched: AsyncIterable<WatchedRevision>): AsyncGenerator<WatchedItems, void, undefined> {
  for await (const { events, ...rest } of watched) {
    const converted = events.map((event): ItemEvent => {
      const previous = event.previous && itemOf(event.previous);
      if (event.type === 'delete') {
        return { type: 'delete', key: textOf(event.key), item: null, previous };
      }
      const item = itemOf(event.keyValue);
      return { type: 'put', key: item.key, item, previous };
    });
    yield { ...rest, events: converted };
  }
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key).toString();
}

/** The prefix of internal keys, such as the keys that implement locks. The empty prefix does not match them. */
export const INTERNAL_PREFIX = '\0';
const FIRST_APPLICATION_KEY = Uint8Array.of(1);
const NO_END = Uint8Array.of(0);

/** Returns the range of keys that start with `prefix`. The empty prefix covers all keys except internal ones. */
export function prefixRange(prefix: string): Required<KeyRange> {
  const key = Buffer.from(prefix);
  // UTF-8 never contains the byte 255, so incrementing the last byte cannot overflow.
  const last = key.at(-1);
  if (last === undefined) {
    return { key: FIRST_APPLICATION_KEY, end: NO_END };
  }
  const end = Buffer.from(key);
  end[end.length - 1] = last + 1;
  return { key, end };
}
