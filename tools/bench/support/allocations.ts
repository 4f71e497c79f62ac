/** Counts what a process allocates on its heap. Unlike times, these counts hardly depend on the load of the machine. */
import { GCProfiler, getHeapStatistics } from 'node:v8';

export interface Allocations {
  readonly heapBytes: number;
  readonly fullCollections: number;
  /** User and system time of all threads. */
  readonly cpuUs: number;
}

/** Starts counting. The returned function stops, and returns the totals. */
export function countAllocations(): () => Allocations {
  const profiler = new GCProfiler();
  const startBytes = getHeapStatistics().used_heap_size;
  const startCpu = process.cpuUsage();
  profiler.start();
  return () => {
    const { user, system } = process.cpuUsage(startCpu);
    let heapBytes = getHeapStatistics().used_heap_size - startBytes;
    let fullCollections = 0;
    for (const { gcType, beforeGC, afterGC } of profiler.stop().statistics) {
      heapBytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
      fullCollections += gcType === 'MarkSweepCompact' ? 1 : 0;
    }
    return { heapBytes, fullCollections, cpuUs: user + system };
  };
}
