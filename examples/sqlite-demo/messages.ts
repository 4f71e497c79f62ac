/** IPC messages between the demo and its nodes. */
import type { ItemBook } from './shop.ts';

export type NodeMessage =
  | { readonly type: 'sold'; readonly sale: number }
  | { readonly type: 'state'; readonly leads: boolean; readonly books: readonly ItemBook[]; readonly isRight: boolean }
  /** All of the node's pending orders have completed. */
  | { readonly type: 'closed' }
  | { readonly type: 'checked'; readonly isRight: boolean; readonly missing: number };

export type Command =
  | { readonly type: 'open' }
  | { readonly type: 'close' }
  /** `sales` lists the IDs of all acknowledged sales. */
  | { readonly type: 'check'; readonly sales: readonly number[] };
