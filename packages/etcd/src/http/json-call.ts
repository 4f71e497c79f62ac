/** A call over HTTP/1.1: its answers are JSON, many of them one in a line. */

import type { ServerResponse } from 'node:http';
import type { Call } from '../rpc/grpc-call.ts';
import { statusOf } from '../rpc/status.ts';
import { status } from '../rpc/status-codes.ts';
import { whenDrained } from '../rpc/when-drained.ts';
import { toJson } from '../wire/json.ts';
import type { MethodDescription } from '../wire/schema.ts';

const HTTP_CODES = new Map<number, number>([
  [status.INVALID_ARGUMENT, 400],
  [status.OUT_OF_RANGE, 400],
  [status.NOT_FOUND, 404],
  [status.FAILED_PRECONDITION, 412],
  [status.RESOURCE_EXHAUSTED, 429],
  [status.UNIMPLEMENTED, 501],
  [status.UNAVAILABLE, 503],
  [status.DEADLINE_EXCEEDED, 504],
]);

export class JsonCall implements Call {
  readonly headers = {};
  readonly #response: ServerResponse;
  readonly #method: MethodDescription;

  constructor(response: ServerResponse, method: MethodDescription) {
    this.#response = response;
    this.#method = method;
  }

  get isOver(): boolean {
    return this.#response.writableEnded || this.#response.destroyed;
  }

  send(message: object): void {
    const json = toJson(this.#method.response, message);
    this.#write(200, this.#method.isResponseStream ? { result: json } : json);
  }

  async whenRoom(): Promise<void> {
    if (this.#response.writableNeedDrain && !this.isOver) {
      await whenDrained(this.#response);
    }
  }

  end(): void {
    this.#response.end();
  }

  fail(error: unknown): void {
    const { code, details } = statusOf(error);
    this.#write(HTTP_CODES.get(code) ?? 500, { error: details, message: details, code });
    this.end();
  }

  #write(httpCode: number, body: object): void {
    if (this.isOver) {
      return;
    }
    if (!this.#response.headersSent) {
      this.#response.writeHead(httpCode, { 'content-type': 'application/json' });
    }
    this.#response.write(`${JSON.stringify(body)}${this.#method.isResponseStream ? '\n' : ''}`);
  }
}
