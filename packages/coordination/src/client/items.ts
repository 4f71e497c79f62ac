/** Keys as texts, for people; and the ranges that belong to their prefixes. */
import type { KeyRange, KeyValue } from '../core/requests.ts';
import type { WatchedRevision } from '../watch/watcher.ts';

export interface Item extends Omit<KeyValue, 'key' | 'value'> {
  readonly key: string;
  /** `toString()` makes a text of it. */
  readonly value: Buffer;
}

/** What happened to a key. `previous` is `null` if there was nothing or it was not asked for. */
export type ItemEvent =
  | { readonly type: 'put'; readonly key: string; readonly item: Item; readonly previous: Item | null }
  | { readonly type: 'delete'; readonly key: string; readonly item: null; readonly previous: Item | null };

/** See `WatchedRevision`. */
export interface WatchedItems extends Omit<WatchedRevision, 'events'> {
  readonly events: readonly ItemEvent[];
}

export function itemOf({ key, value, ...rest }: KeyValue): Item {
  return { key: textOf(key), value: Buffer.from(value.buffer, value.byteOffset, value.byteLength), ...rest };
}

export async function* itemsOf(watched: AsyncIterable<WatchedRevision>): AsyncGenerator<WatchedItems, void, undefined> {
  for await (const { events, ...rest } of watched) {
    const shown = events.map((event): ItemEvent => {
      const previous = event.previous && itemOf(event.previous);
      if (event.type === 'delete') {
        return { type: 'delete', key: textOf(event.key), item: null, previous };
      }
      const item = itemOf(event.keyValue);
      return { type: 'put', key: item.key, item, previous };
    });
    yield { ...rest, events: shown };
  }
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key).toString();
}

/** Keys that begin with it belong to locks and the like: no prefix of an application shows them. */
export const HIDDEN = '\0';
const FIRST_SHOWN = Uint8Array.of(1);
const NO_END = Uint8Array.of(0);

/** All keys that begin with a text; with an empty one all that are not hidden. */
export function prefixRange(prefix: string): Required<KeyRange> {
  const key = Buffer.from(prefix);
  // No byte of a text in UTF-8 is 255: the next one always exists.
  const last = key.at(-1);
  if (last === undefined) {
    return { key: FIRST_SHOWN, end: NO_END };
  }
  const end = Buffer.from(key);
  end[end.length - 1] = last + 1;
  return { key, end };
}
