/** An HTTP request whose failure tells whether the server can have received it. */
import { request as httpRequest } from 'node:http';
import { request as httpsRequest, type RequestOptions } from 'node:https';
import { text } from 'node:stream/consumers';

export type HttpOutcome =
  | { readonly type: 'response'; readonly status: number; readonly body: string }
  /** `failed` means that the request was not sent. */
  | { readonly type: 'failed' | 'unknown'; readonly code: string };

/** Uses TLS if the options have an authority. */
export function sendRequest(options: RequestOptions, timeoutMs: number, body?: string): Promise<HttpOutcome> {
  return new Promise((resolve) => {
    const isTls = options.ca !== undefined;
    const call = (isTls ? httpsRequest : httpRequest)(options);
    const timer = setTimeout(() => call.destroy(new Error('CLIENT_TIMEOUT')), timeoutMs);
    call.once('close', () => clearTimeout(timer));
    let wasConnected = false;
    call.once('socket', (socket) => {
      if (call.reusedSocket) {
        wasConnected = true;
      } else {
        socket.once(isTls ? 'secureConnect' : 'connect', () => (wasConnected = true));
      }
    });
    call.on('error', (error: NodeJS.ErrnoException) => {
      resolve({ type: wasConnected ? 'unknown' : 'failed', code: error.code ?? error.message });
    });
    call.once('response', (response) => {
      text(response).then(
        (received) => resolve({ type: 'response', status: response.statusCode ?? 0, body: received }),
        () => resolve({ type: 'unknown', code: 'RESPONSE_CUT' }),
      );
    });
    call.end(body);
  });
}
