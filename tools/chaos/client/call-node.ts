/** Sends one operation to a node over HTTP, and classifies the outcome. */
import type { Agent } from 'node:http';
import { sendRequest } from '../support/http.ts';
import type { ClientTarget, OperationRequest, OperationResponse } from './protocol.ts';

/** Longer than the node's own timeout, so that the node usually reports the outcome itself. */
const CALL_MS = 3000;

/**
 * - `ok`: the operation took effect and returned this output.
 * - `failed`: the operation did not take effect, and never will.
 * - `unknown`: the operation may have taken effect, or may still do so.
 */
export type CallOutcome =
  { readonly type: 'ok'; readonly output: unknown } | { readonly type: 'failed' | 'unknown'; readonly code: string };

/** Codes that docs/reference/errors.md documents as not applied, in addition to errors with `retry: 'safe'`. */
export const NOT_APPLIED: ReadonlySet<string> = new Set(['FATAL', 'STOPPED', 'PAYLOAD_TOO_LARGE', 'PEER_REFUSED']);

export interface CallOptions {
  readonly agent: Agent;
  readonly target: ClientTarget;
  readonly run: string;
  readonly timeoutMs?: number;
}

export async function callNode(
  operation: OperationRequest,
  { agent, target, run, timeoutMs = CALL_MS }: CallOptions,
): Promise<CallOutcome> {
  const { host, port, nodeId } = target;
  const request = { agent, host, port, method: 'POST', path: `/${run}/${nodeId}` };
  const response = await sendRequest(request, timeoutMs, JSON.stringify(operation));
  if (response.type !== 'response') {
    return response;
  }
  // Another process has taken over the port, and ignored the request.
  if (response.status === 404) {
    return { type: 'failed', code: 'ANOTHER_PROCESS' };
  }
  const answer: OperationResponse = JSON.parse(response.body);
  if (answer.type === 'ok') {
    return { type: 'ok', output: answer.output };
  }
  const wasNotApplied = answer.retry === 'safe' || NOT_APPLIED.has(answer.code);
  return { type: wasNotApplied ? 'failed' : 'unknown', code: answer.code };
}
