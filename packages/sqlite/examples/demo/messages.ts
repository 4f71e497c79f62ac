/** Between the demo and its nodes. */
import type { ItemBook } from './shop.ts';

export type NodeMessage =
  | { readonly type: 'sold'; readonly sale: number }
  | { readonly type: 'state'; readonly leads: boolean; readonly books: readonly ItemBook[]; readonly isRight: boolean }
  /** All orders of its customers were answered. */
  | { readonly type: 'closed' }
  | { readonly type: 'checked'; readonly isRight: boolean; readonly missing: number };

export type Command =
  | { readonly type: 'open' }
  | { readonly type: 'close' }
  /** Numbers of sales that were acknowledged. */
  | { readonly type: 'check'; readonly sales: readonly number[] };
