/** The record of a client's call and its outcome. */
import type { LogIndex, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { KvRequest, KvResponse } from '../../../test/support/kv.ts';

/** See `ReadConsistency`. */
export type ReadLevel = 'linearizable' | 'lease' | 'leader' | 'stale' | 'at-least';

/** The request of a simulated client. */
export type CallInput =
  | { readonly type: 'write'; readonly request: KvRequest }
  | { readonly type: 'read'; readonly key: string; readonly level: ReadLevel; readonly atLeast: LogIndex };

/** The result of a successful call. */
export type CallOutput =
  | { readonly type: 'written'; readonly response: KvResponse }
  /** `stateIndex` is the last applied index of the state that was read. */
  | { readonly type: 'read'; readonly value: KvResponse | readonly number[]; readonly stateIndex: LogIndex };

/**
 * - `ok`: the call took effect and returned `output`.
 * - `failed`: the call definitely had no effect.
 * - `unknown`: the call may have taken effect, or may still do so.
 */
export type CallOutcome = 'ok' | 'failed' | 'unknown';

/** A call that has started. */
export interface StartedCall {
  readonly id: number;
  /** The client, which makes one call at a time. */
  readonly client: number;
  readonly node: NodeId;
  readonly input: CallInput;
  readonly callMs: number;
  /** A sequence number shared by calls and returns, which orders events with equal times. */
  readonly callOrder: number;
}

export interface SettledCall extends StartedCall {
  readonly returnMs: number;
  readonly returnOrder: number;
  readonly outcome: CallOutcome;
  readonly output: CallOutput | null;
  /** The code of a `ConsensusError`, `ABORTED`, `CRASHED`, or the name and message of another error. */
  readonly error: string | null;
  /** The limit that a `BusyError` names. */
  readonly limit?: string;
}
