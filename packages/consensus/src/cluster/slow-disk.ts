/** Notices a disk that keeps writes waiting most of the time. One slow write is only an event. */

import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Health } from '../telemetry/health.ts';

export interface SlowDiskParts extends Pick<RuntimeParts, 'nodeId' | 'clock' | 'config'> {
  readonly health: Pick<Health, 'state' | 'withdraw'>;
  readonly oldestWriteMs: () => number | null;
}

const PATIENCE_MS = 5000;

export class SlowDisk {
  readonly #parts: SlowDiskParts;
  /** Grows while a write is overdue, and shrinks while none is. */
  #slowMs = 0;

  constructor(parts: SlowDiskParts) {
    this.#parts = parts;
  }

  /** Once in a heartbeat interval. */
  look(): void {
    const { nodeId, clock, config, health, oldestWriteMs } = this.#parts;
    const { heartbeatIntervalMs: intervalMs } = config;
    const isSlow = clock.nowMs() - (oldestWriteMs() ?? Number.POSITIVE_INFINITY) > intervalMs;
    this.#slowMs = isSlow ? Math.min(PATIENCE_MS, this.#slowMs + intervalMs) : Math.max(0, this.#slowMs - intervalMs);
    if (this.#slowMs === PATIENCE_MS) {
      const advice = 'give it a disk of its own, or a faster one';
      health.state('DISK_SLOW', `node ${nodeId} takes more than ${intervalMs} ms to write its log: ${advice}`);
    } else if (this.#slowMs === 0) {
      health.withdraw('DISK_SLOW');
    }
  }
}
