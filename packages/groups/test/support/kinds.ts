/** The kinds that the tests share. */

import { type Kind, type MemoryCalls, memoryKind } from '../../src/index.ts';

/** A list of strings. `propose` appends one and returns the length; the item `throw` makes `apply` throw. */
export const list: Kind<string[], MemoryCalls<string, number, null, string[]>> = memoryKind({
  initialState: (): string[] => [],
  apply(items, item: string) {
    if (item === 'throw') {
      throw new Error('cannot append this item');
    }
    return items.push(item);
  },
  query: (items, _query: null) => [...items],
});
