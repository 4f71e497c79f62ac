import { applyRequests } from '../../src/core/apply-request.ts';
import type { SingleRequest, SingleResponse } from '../../src/core/requests.ts';
import type { Tables } from '../../src/core/tables.ts';

export function applyRequest(tables: Tables, request: SingleRequest): SingleResponse {
  const [response] = applyRequests(tables, [request]);
  // Safe: there is one response for each request.
  return response as SingleResponse;
}
