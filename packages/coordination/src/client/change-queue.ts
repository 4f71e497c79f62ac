/** Combines concurrent writes into one log entry, because replicating an entry costs more than applying most writes. */

import { types } from 'node:util';
import type { Timers } from 'zlayer-consensus/ports';
import type { Request, Response, SingleRequest, SingleResponse } from '../core/requests.ts';
import { SYSTEM_PORTS } from '../system/system-ports.ts';
import { Batcher } from './batcher.ts';

/** The maximum number of requests in one entry. A larger entry would delay other requests while it is applied. */
const REQUESTS_MAX = 128;

/**
 * While this many entries are in flight, new requests are collected for the next entry. Without a limit, writes that
 * arrive one by one would each get an entry. With a limit of 1, the disks would be idle while a response is on its way.
 */
const IN_FLIGHT_MAX = 2;

/** Batches the writes of many callers, for example in a gateway. */
export class ChangeQueue {
  readonly #batches: Batcher<SingleRequest, SingleResponse>;

  /** `propose` receives a signal that aborts when the callers of all requests in the entry have aborted. */
  constructor(
    propose: (request: Request, signal?: AbortSignal) => Promise<Response>,
    timers: Timers = SYSTEM_PORTS.timers,
  ) {
    const send = async (
      requests: readonly SingleRequest[],
      signal?: AbortSignal,
    ): Promise<readonly SingleResponse[]> => {
      const [first] = requests;
      const isSingle = first !== undefined && requests.length === 1;
      const response = await propose(isSingle ? first : { type: 'batch', requests }, signal);
      return response.type === 'batch' ? response.responses : [response];
    };
    this.#batches = new Batcher({ send, sizeOf, requestsMax: REQUESTS_MAX, inFlightMax: IN_FLIGHT_MAX, timers });
  }

  /**
   * Proposes a request. Requests are proposed in call order, normally at the end of the current event-loop tick, or up
   * to 50 ms later while earlier entries are in flight. A full batch, and a request that returns stored values, is
   * proposed immediately.
   * @param request Must not be modified after the call.
   * @param signal Drops the request if it aborts before the request is proposed.
   * @returns The response to this request.
   * @throws The error of the `propose` function.
   */
  propose(request: SingleRequest, signal?: AbortSignal): Promise<SingleResponse> {
    if (hasSmallResponse(request)) {
      return this.#batches.add(request, signal);
    }
    this.flush();
    const response = this.#batches.add(request, signal);
    this.flush();
    return response;
  }

  /** Proposes all queued requests now, so that a proposal made outside this queue cannot overtake them. */
  flush(): void {
    this.#batches.flush();
  }
}

/**
 * False if the response can contain stored values. Such requests are not batched: if the combined response exceeded the
 * size limit, every request in the batch would report an error although it was applied.
 */
function hasSmallResponse(request: SingleRequest): boolean {
  switch (request.type) {
    case 'range':
      return false;
    case 'put':
    case 'delete':
      return request.withPrevious !== true;
    case 'transaction':
      return request.success.every(hasSmallResponse) && request.failure.every(hasSmallResponse);
    default:
      return true;
  }
}

/**
 * Each operation or comparison of a transaction counts as this many extra bytes. The size limit of a batch then also
 * limits the batch to about a thousand operations.
 */
const OPERATION_BYTES = 1024;

/** Returns the number of key and value bytes in a request, which dominate its encoded size. */
function sizeOf(request: SingleRequest): number {
  switch (request.type) {
    case 'put':
      return bytesIn(request.key, request.value);
    case 'range':
    case 'delete':
      return bytesIn(request.key, request.end);
    case 'import':
      return request.keys.reduce((sum, { key, value }) => sum + bytesIn(key, value), 0);
    case 'grant':
      return bytesIn(request.put?.key, request.put?.value);
    case 'transaction':
      return [
        ...request.compare.map(({ key, end, operand }) => bytesIn(key, end, operand)),
        ...request.success.map(sizeOf),
        ...request.failure.map(sizeOf),
      ].reduce((sum, bytes) => sum + bytes + OPERATION_BYTES, 0);
    default:
      return 0;
  }
}

function bytesIn(...fields: readonly unknown[]): number {
  return fields.reduce<number>((sum, field) => sum + (types.isUint8Array(field) ? field.byteLength : 0), 0);
}
