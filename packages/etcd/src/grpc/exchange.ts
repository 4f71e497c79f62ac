/** Requests for pages and JSON arrive over HTTP/1.1 or HTTP/2. This module hides the differences. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { Http2ServerRequest, Http2ServerResponse, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import type { Writable } from 'node:stream';

export type HttpRequest = IncomingMessage | Http2ServerRequest;
export type HttpResponse = ServerResponse | Http2ServerResponse;
export type HttpListener = (request: HttpRequest, response: HttpResponse) => void;

/** Passes an HTTP/2 stream to a listener. A `request` event would also wrap every gRPC call, which is slower. */
export function serveHttp2(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, listener: HttpListener): void {
  const withHost = { ...headers, host: headers[':authority'] ?? headers.host };
  listener(new Http2ServerRequest(stream, withHost, {}, []), new Http2ServerResponse(stream));
}

/** Returns the stream that carries the body of a response. `Http2ServerResponse` does not report its state. */
export function bodyStreamOf(response: HttpResponse): Writable {
  return response instanceof Http2ServerResponse ? response.stream : response;
}

/** Sets the status and the content type, which are sent with the first part of the body. */
export function setHead(response: HttpResponse, code: number, contentType: string): void {
  response.statusCode = code;
  response.setHeader('content-type', contentType);
}
