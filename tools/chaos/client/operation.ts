/** The operations that clients send to nodes, and the commands that control the client process. */
import type { Value } from '../cluster/chaos-state.ts';

/** The input of the key-value model of the checker. */
export type ClientInput =
  | { readonly type: 'get'; readonly key: string }
  | { readonly type: 'put'; readonly key: string; readonly value: Value }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'cas'; readonly key: string; readonly from: Value; readonly to: Value }
  | { readonly type: 'list'; readonly prefix: string };

export type ClientOutput = Value | readonly (readonly [string, Value])[];

export type ReadLevel = 'linearizable' | 'lease';

/** The body of a request. */
export interface OperationRequest {
  /** Unique within the run. */
  readonly id: number;
  readonly input: ClientInput;
  /** Used by reads only. */
  readonly level: ReadLevel;
}

/** The body of a response. */
export type OperationAnswer =
  | { readonly type: 'ok'; readonly output: ClientOutput }
  | { readonly type: 'error'; readonly code: string; readonly retry: string; readonly message: string };

export function isRead({ type }: ClientInput): boolean {
  return type === 'get' || type === 'list';
}
