/** Changes how the AWS client sends the commands of `s3Store`. The client is the application's, so it stays as it is. */

import crypto from 'node:crypto';
import { Readable } from 'node:stream';
import { types } from 'node:util';

/** The part of a middleware's arguments that is used here. */
interface Call {
  readonly input: object;
  readonly request: unknown;
}

/** The parts of the client's `HttpRequest` that are used here. */
interface HttpRequest {
  readonly method: string;
  readonly headers: Record<string, string>;
  /** The store passes no stream to the client. */
  readonly body?: string | Uint8Array;
}

type Middleware = <A extends Call, R extends { readonly response: unknown }>(
  next: (call: A) => Promise<R>,
) => (call: A) => Promise<R>;

const CHUNK_BYTES = 64 * 1024;
const CHECKSUM_HEADER = /^x-amz-(?:sdk-)?checksum-/i;

/**
 * Replaces the client's checksums with Content-MD5. It must run last in the step `build`, before the request is signed.
 *
 * Some stores require Content-MD5, some reject the client's CRC-32, and some reject a request with both. A download asks
 * for no checksum: the client would report a mismatch as a failed call, and each object has a checksum of its own.
 */
export function onlyContentMd5(bucket: string): Middleware {
  // Amazon's directory buckets do not support MD5, and neither does Node.js in FIPS mode.
  const hasMd5 = !bucket.endsWith('--x-s3') && crypto.getFips() === 0;
  return (next) => (call) => {
    // Safe: the client has serialized the command before this step.
    const { method, headers, body = '' } = call.request as HttpRequest;
    const isDownload = method === 'GET';
    if (isDownload || hasMd5) {
      for (const name of Object.keys(headers).filter((each) => CHECKSUM_HEADER.test(each))) {
        delete headers[name];
      }
    }
    if (!isDownload && hasMd5) {
      headers['content-md5'] = crypto.hash('md5', body, 'base64');
    }
    return next({ ...call, input: { ...call.input, ChecksumMode: undefined } });
  };
}

/**
 * Calls `onProgress` for each chunk that is sent or received, with the number of bytes that the connection has accepted
 * and the store has not yet answered. It must run last in the step `deserialize`. The client has then signed the body as
 * bytes, and can still repeat the request, which it would not do for a stream.
 */
export function observeProgress(onProgress: (unansweredBytes: number) => void): Middleware {
  function* send(bytes: Uint8Array): Generator<Uint8Array, void> {
    for (let at = 0; at < bytes.byteLength; at += CHUNK_BYTES) {
      const chunk = bytes.subarray(at, at + CHUNK_BYTES);
      onProgress(at + chunk.byteLength);
      yield chunk;
    }
  }
  async function* receive(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of body) {
      onProgress(0);
      yield chunk;
    }
  }
  return (next) => async (call) => {
    // Safe: the client has serialized the command before this step.
    const request = call.request as HttpRequest;
    const bytes = typeof request.body === 'string' ? Buffer.from(request.body) : request.body;
    const isLarge = types.isUint8Array(bytes) && bytes.byteLength > CHUNK_BYTES;
    const body = isLarge ? Readable.from(send(bytes), { objectMode: false }) : request.body;
    const result = await next({ ...call, request: { ...request, body } });
    onProgress(0);
    const response = Object(result.response);
    const { body: received } = response;
    if (isStream(received)) {
      Object.assign(response, { body: Readable.from(receive(received), { objectMode: false }) });
    }
    return result;
  };
}

function isStream(body: unknown): body is AsyncIterable<Uint8Array> {
  return Symbol.asyncIterator in Object(body);
}
