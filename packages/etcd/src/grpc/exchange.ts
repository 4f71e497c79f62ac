/**
 * Hides the differences between HTTP/1.1 and HTTP/2 for requests other than gRPC, such as probes and the JSON gateway.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { Http2ServerRequest, Http2ServerResponse, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import type { Writable } from 'node:stream';

export type HttpRequest = IncomingMessage | Http2ServerRequest;
export type HttpResponse = ServerResponse | Http2ServerResponse;
export type HttpListener = (request: HttpRequest, response: HttpResponse) => void;

/**
 * Passes an HTTP/2 stream to a listener. The server's `request` event is not used, because Node.js would then also
 * create request and response objects for every gRPC call.
 */
export function serveHttp2(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, listener: HttpListener): void {
  const withHost = { ...headers, host: headers[':authority'] ?? headers.host };
  listener(new Http2ServerRequest(stream, withHost, {}, []), new Http2ServerResponse(stream));
}

/**
 * Returns the stream that carries a response's body. Unlike `Http2ServerResponse`, it reports whether it is writable.
 */
export function bodyStreamOf(response: HttpResponse): Writable {
  return response instanceof Http2ServerResponse ? response.stream : response;
}

/** Sets the status and the content type, which are sent with the first part of the body. */
export function setHead(response: HttpResponse, code: number, contentType: string): void {
  response.statusCode = code;
  response.setHeader('content-type', contentType);
}
