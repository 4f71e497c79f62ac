/** Decides which requests a cluster still accepts when its disks are nearly full. */
import { types } from 'node:util';
import { NEXT_REVISION } from './history-meter.ts';
import type { Request } from './requests.ts';

/**
 * False for the requests that keep leases alive, and for those that an operator needs in order to recover: deletions,
 * revocations, compactions, and the settings that hold etcd's alarms, members and users. As in etcd, a transaction needs
 * space if either branch has a put.
 * @param request Need not be valid.
 */
export function needsDiskSpace(request: Request): boolean {
  switch (request?.type) {
    case 'batch':
      return anyNeedsSpace(request.requests);
    case 'transaction':
      return anyNeedsSpace(request.success) || anyNeedsSpace(request.failure);
    case 'put':
      return request.value?.byteLength !== 0 || !isNextRevisionKey(request.key);
    case 'range':
    case 'delete':
    case 'revoke':
    case 'renew':
    case 'compact':
    case 'sweep':
    case 'setting':
      return false;
    default:
      return true;
  }
}

function anyNeedsSpace(requests: readonly Request[]): boolean {
  return !Array.isArray(requests) || requests.some(needsDiskSpace);
}

function isNextRevisionKey(key: Uint8Array): boolean {
  return types.isUint8Array(key) && Buffer.compare(key, NEXT_REVISION.key) === 0;
}
