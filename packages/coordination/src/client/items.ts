/** The application's view of the store: string keys, `Buffer` values and prefix ranges. */
import type { KeyRange, KeyValue } from '../core/requests.ts';
import type { WatchedRevision } from '../watch/watcher.ts';

/** A key with its value and metadata. */
export interface Item extends Omit<KeyValue, 'key' | 'value'> {
  readonly key: string;
  /** Call `toString()` to decode it as UTF-8. */
  readonly value: Buffer;
}

/** A change to one key. `previous` is `null` if the key did not exist or `withPrevious` was not set. */
export type ItemEvent =
  | { readonly type: 'put'; readonly key: string; readonly item: Item; readonly previous: Item | null }
  | { readonly type: 'delete'; readonly key: string; readonly item: null; readonly previous: Item | null };

/** All changes of one revision to the watched keys. See `WatchedRevision`. */
export interface WatchedItems extends Omit<WatchedRevision, 'events'> {
  readonly events: readonly ItemEvent[];
}

export function itemOf({ key, value, ...rest }: KeyValue): Item {
  return { key: textOf(key), value: Buffer.from(value.buffer, value.byteOffset, value.byteLength), ...rest };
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

/** The prefix of internal keys, such as those of locks. The empty prefix does not match them. */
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
