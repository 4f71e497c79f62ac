/** One call, while it waits. */
import type { LogId } from '../core/ids.ts';
import type { Waiting } from './admission.ts';

/** What a call waits for; one object for all calls of a kind. */
export interface Awaited {
  /** As in "the request did not finish in time". */
  readonly what: string;
  /**
   * May it be done although its answer is missing, from the beginning? Only `IndeterminateError` tells the truth then.
   */
  readonly mayBeDone?: boolean;
  /** What a deadline leaves behind. Default: nothing was changed. */
  readonly outcome?: string;
  /** Of reads, `maxPendingReads` may wait; of changes, `CHANGES_MAX`. */
  readonly countedAs?: 'read' | 'request' | 'change';
}

/** How the caller hears of the end. */
export interface Caller {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * A class, like the other records of a request while it waits. When the objects of a literal outlive a collection, V8 makes
 * later ones in the old generation, where they keep alive what they point to, and collections take ten times as long.
 */
export class Call implements Caller {
  /** Names it to whoever will answer. */
  readonly id: number;
  readonly awaited: Awaited;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  readonly resolve: Caller['resolve'];
  readonly reject: Caller['reject'];
  /** As in `Awaited`; a request becomes that when the core gets it. */
  mayBeDone: boolean;
  /** Until it is answered, or has ended otherwise. */
  isWaiting = true;
  /** Where it stands in the log, once it does. */
  logId: LogId | null = null;
  /** What kept it waiting. At its deadline, that says more than a `TimeoutError`. */
  obstacle: Error | null = null;
  /** Its place in the backlog. */
  waiting: Waiting | null = null;
  /** To its signal. */
  stopListening: (() => void) | null = null;

  constructor(id: number, awaited: Awaited, time: Pick<Call, 'deadlineMs' | 'timeoutMs'>, caller: Caller) {
    this.id = id;
    this.awaited = awaited;
    this.deadlineMs = time.deadlineMs;
    this.timeoutMs = time.timeoutMs;
    this.resolve = caller.resolve;
    this.reject = caller.reject;
    this.mayBeDone = awaited.mayBeDone === true;
  }
}
