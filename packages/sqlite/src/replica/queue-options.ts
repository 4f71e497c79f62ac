/** What the queue of transactions is given. */
import type { Statement } from '../database/statement.ts';

/** The replicated log, as far as it is needed to write. */
export interface EntryLog {
  /** Appends an entry, at least once, unless the node stops. */
  readonly append: (entry: Uint8Array) => void;
  /** How far this node has applied the log, in the words of the log. */
  readonly appliedState: () => Uint8Array;
}

export interface TransactionQueueOptions {
  /** Transactions that may wait; the next ones are refused as `BUSY`. Default: 10,000. */
  readonly waitingMax?: number;
  /** Transactions that run as one group, for which nobody else can write. Default: 256. */
  readonly groupMax?: number;
  /** How long this node waits for another one whose turn it is; with 0 it never does. Default: 100. */
  readonly patienceMs?: number;
}

export interface StartOptions {
  /** Run alone, and without foreign keys? Default `false`. */
  readonly isMigration?: boolean;
  /** What the function does, if another node may do it instead. */
  readonly statement?: Statement | null;
}
