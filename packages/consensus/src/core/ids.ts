/** Identifiers of nodes, terms and log positions. */

/** Identifies a node in its cluster. A positive safe integer, chosen by the user. */
export type NodeId = number;

/** A Raft term: a logical clock with at most one leader per value (§5.1). Starts at 0 and never decreases. */
export type Term = number;

/** A position in the log. The first entry has index 1; 0 means no entry. */
export type LogIndex = number;

/** Identifies a log entry. Two entries with the same LogId are identical (Log Matching, §5.3). */
export interface LogId {
  readonly term: Term;
  readonly index: LogIndex;
}

/** The LogId before the first entry. */
export const NO_LOG_ID: LogId = Object.freeze({ term: 0, index: 0 });

/**
 * The largest term, index, time or size that a peer may send; message decoding enforces it. It is far enough below 2^53
 * that arithmetic stays exact. A recovery sets the log index to the time in microseconds, which fits until 2112.
 */
export const COUNTER_MAX: number = 2 ** 52;

/** Creates a LogId. Using one factory gives all LogIds the same hidden class in V8. */
export function logId(term: Term, index: LogIndex): LogId {
  return { term, index };
}

/** Compares by term, then by index (§5.4.1). Returns a negative number if `a` is older, 0 if equal, else positive. */
export function compareLogIds(a: LogId, b: LogId): number {
  return a.term === b.term ? a.index - b.index : a.term - b.term;
}

/** True if the LogIds are equal. Logs that contain both are then identical up to that entry (§5.3). */
export function isSameLogId(a: LogId, b: LogId): boolean {
  return a.index === b.index && a.term === b.term;
}

/** True if `value` is a valid node ID: a positive safe integer. */
export function isNodeId(value: unknown): value is NodeId {
  return Number.isSafeInteger(value) && (value as number) > 0;
}

/** True if `value` is a valid term or index: a non-negative safe integer. */
export function isCounter(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
