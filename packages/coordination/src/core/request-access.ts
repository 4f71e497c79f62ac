/** Lists what a request reads and writes, for the access checks of this package and of zlayer-etcd. */
import type { KeyRange, Request } from './requests.ts';

/**
 * One access of a request: to a range of keys, or to a lease. If neither is set, the request accesses the whole store,
 * as a compaction does.
 */
export interface RequestAccess {
  readonly action: 'read' | 'write';
  readonly range?: KeyRange;
  readonly lease?: bigint;
  /** True if the request creates the lease, which therefore has no keys yet. */
  readonly isNew?: true;
}

/**
 * Yields everything that a request may touch, including both branches of every transaction.
 * @param request Must have passed `checkRequest`, as must each request of a batch.
 */
export function* accessesOf(request: Request): Generator<RequestAccess, void, undefined> {
  switch (request.type) {
    case 'range':
      yield { action: 'read', range: request };
      break;
    case 'put':
      yield* changeOf({ key: request.key }, request.withPrevious);
      if (request.lease) {
        yield { action: 'write', lease: request.lease };
      }
      break;
    case 'delete':
      yield* changeOf(request, request.withPrevious);
      break;
    case 'transaction':
      yield* request.compare.map((range) => ({ action: 'read', range }) as const);
      for (const operation of [...request.success, ...request.failure]) {
        yield* accessesOf(operation);
      }
      break;
    case 'batch':
      for (const each of request.requests) {
        yield* accessesOf(each);
      }
      break;
    case 'grant':
      yield { action: 'write', lease: request.lease, isNew: true };
      if (request.put !== undefined) {
        yield* changeOf({ key: request.put.key }, false);
      }
      break;
    case 'renew':
      yield* request.leases.map((lease) => ({ action: 'write', lease }) as const);
      break;
    case 'revoke':
      yield { action: 'write', lease: request.lease };
      break;
    default:
      yield { action: 'write' };
  }
}

function changeOf(range: KeyRange, withPrevious: boolean | undefined): readonly RequestAccess[] {
  const write: RequestAccess = { action: 'write', range };
  return withPrevious ? [write, { action: 'read', range }] : [write];
}
