/** The memory that this process may use for JavaScript objects. */

import { getHeapStatistics } from 'node:v8';

export function heapLimitBytes(): number {
  return getHeapStatistics().heap_size_limit;
}
