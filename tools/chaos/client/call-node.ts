/** Sends one operation to a node over HTTP, and classifies the outcome. */
import { type Agent, type IncomingMessage, request } from 'node:http';
import type { ClientOutput, ClientTarget, OperationRequest, OperationResponse } from './protocol.ts';

/** Longer than the node's own timeout, so that the node usually reports the outcome itself. */
const CALL_MS = 3000;

/**
 * - `ok`: the operation took effect and returned this output.
 * - `failed`: the operation did not take effect, and never will.
 * - `unknown`: the operation may have taken effect, or may still do so.
 */
export type CallOutcome =
  | { readonly type: 'ok'; readonly output: ClientOutput }
  | { readonly type: 'failed' | 'unknown'; readonly code: string };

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
  return await new Promise((resolve) => {
    const { host, port, nodeId } = target;
    const call = request({ agent, host, port, method: 'POST', path: `/${run}/${nodeId}` });
    const timer = setTimeout(() => call.destroy(new Error('CLIENT_TIMEOUT')), timeoutMs);
    const settle = (outcome: CallOutcome): void => {
      clearTimeout(timer);
      resolve(outcome);
    };
    let wasConnected = false;
    call.once('socket', (socket) => {
      if (socket.connecting) {
        socket.once('connect', () => (wasConnected = true));
      } else {
        wasConnected = true;
      }
    });
    call.once('error', (error: NodeJS.ErrnoException) => {
      // If the connection was never established, the request was not sent.
      settle({ type: wasConnected ? 'unknown' : 'failed', code: error.code ?? error.message });
    });
    call.once('response', (response) => {
      readResponse(response).then(settle, () => settle({ type: 'unknown', code: 'RESPONSE_CUT' }));
    });
    call.end(JSON.stringify(operation));
  });
}

async function readResponse(response: IncomingMessage): Promise<CallOutcome> {
  const chunks: Buffer[] = [];
  for await (const chunk of response as AsyncIterable<Buffer>) {
    chunks.push(chunk);
  }
  // Another process has taken over the port, and ignored the request.
  if (response.statusCode === 404) {
    return { type: 'failed', code: 'ANOTHER_PROCESS' };
  }
  const answer = JSON.parse(Buffer.concat(chunks).toString('utf8')) as OperationResponse;
  if (answer.type === 'ok') {
    return { type: 'ok', output: answer.output };
  }
  const wasNotApplied = answer.retry === 'safe' || NOT_APPLIED.has(answer.code);
  return { type: wasNotApplied ? 'failed' : 'unknown', code: answer.code };
}
