import type { KeyEvent } from 'zlayer-coordination';

/** Most clients take messages of up to 4 MiB. */
const FRAGMENT_BYTES = 1024 * 1024;
/** The numbers of an event, at most. */
const EVENT_BYTES = 100;

/** The changes of a revision in parts, for clients that put them together again. Each has at least one. */
export function fragmentsOf(events: readonly KeyEvent[]): readonly (readonly KeyEvent[])[] {
  const fragments: KeyEvent[][] = [];
  let room = 0;
  for (const event of events) {
    const bytes = bytesOf(event);
    if (bytes > room) {
      fragments.push([]);
      room = FRAGMENT_BYTES;
    }
    fragments.at(-1)?.push(event);
    room -= bytes;
  }
  return fragments;
}

function bytesOf(event: KeyEvent): number {
  const own = event.type === 'put' ? [event.keyValue.key, event.keyValue.value] : [event.key];
  return [...own, event.previous?.key, event.previous?.value].reduce(
    (sum, part) => sum + (part?.byteLength ?? 0),
    EVENT_BYTES,
  );
}
