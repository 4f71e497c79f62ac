/** The state of one tenant: the orders of a shop. */
import { type Kind, type MemoryCalls, memoryKind } from 'zlayer-groups';

export interface Kinds {
  /** A write adds an order, and both calls return the number of orders. */
  readonly shop: Kind<string[], MemoryCalls<string, number, null, number>>;
  readonly [name: string]: Kind;
}

export const kinds: Kinds = {
  shop: memoryKind({
    initialState: (): string[] => [],
    apply: (orders, item: string) => orders.push(item),
    query: (orders, _count: null) => orders.length,
  }),
};
