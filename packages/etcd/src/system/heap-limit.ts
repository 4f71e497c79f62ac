import { getHeapStatistics } from 'node:v8';

/** Returns the size to which the JavaScript heap of this process may grow. */
export function heapLimitBytes(): number {
  return getHeapStatistics().heap_size_limit;
}
