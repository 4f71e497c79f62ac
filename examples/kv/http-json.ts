/** JSON over HTTP: reads bodies, writes responses, and maps errors to status codes. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { ConsensusError } from 'zlayer-consensus';

const MAX_BODY_BYTES = 1024 * 1024;

/** A status code and a JSON body. */
export interface Reply {
  readonly status: number;
  readonly body: unknown;
}

/** The request is invalid. The message is sent to the client. */
export class BadRequest extends Error {}

export async function readJson(request: IncomingMessage): Promise<unknown> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of request as AsyncIterable<Buffer>) {
    size += chunk.byteLength;
    // Read a large body to its end, or it would block the connection's next request.
    if (size <= MAX_BODY_BYTES) chunks.push(chunk);
  }
  if (size > MAX_BODY_BYTES) throw new BadRequest(`the body has more than ${MAX_BODY_BYTES} bytes`);
  try {
    return JSON.parse(Buffer.concat(chunks).toString('utf8'));
  } catch {
    throw new BadRequest('the body must be JSON, e.g. "text" or 42');
  }
}

export function send(response: ServerResponse, { status, body }: Reply): void {
  response.writeHead(status, { 'content-type': 'application/json' });
  response.end(`${JSON.stringify(body)}\n`);
}

/** 503: safe to retry. 504: the outcome is unknown. 4xx: do not retry the same request. */
const STATUS: Readonly<Record<string, number>> = {
  NOT_LEADER: 503,
  BUSY: 503,
  UNREACHABLE: 503,
  QUORUM_NOT_ENOUGH: 503,
  TIMEOUT: 503,
  STOPPED: 503,
  FATAL: 503,
  TRANSFER: 503,
  INDETERMINATE: 504,
  PAYLOAD_TOO_LARGE: 413,
  SERIALIZATION: 400,
  MEMBERSHIP: 409,
  CHANGE_IN_PROGRESS: 409,
  ALREADY_INITIALIZED: 409,
  PEER_REFUSED: 409,
};

/** The errors that an invalid path, query or body causes. */
const ILL_FORMED = [BadRequest, TypeError, RangeError, URIError];

export function errorReply(error: unknown): Reply {
  if (ILL_FORMED.some((type) => error instanceof type)) {
    return { status: 400, body: { code: 'BAD_REQUEST', message: String(error) } };
  }
  if (!ConsensusError.is(error)) {
    return { status: 500, body: { code: 'INTERNAL', message: String(error) } };
  }
  const { code, message, retry } = error;
  return { status: STATUS[code] ?? 500, body: { code, message, retry } };
}
