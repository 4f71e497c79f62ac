/** Counts the calls of one method, over gRPC and the JSON gateway. */
import { Histogram, systemClock } from 'zlayer-consensus/toolkit';

export class CallMetrics {
  startedCalls = 0;
  /** The total size of the received gRPC messages. */
  receivedBytes = 0;
  sentBytes = 0;
  /** The number of calls that have ended, by gRPC status code. */
  readonly endedCalls: Map<number, number> = new Map([[0, 0]]);
  readonly durations: Histogram = new Histogram();

  /** Counts a call as started, and records its status and duration when its response closes. */
  add(call: { readonly code: number }, response: { on(event: 'close', listener: () => void): unknown }): void {
    const startedMs = systemClock.nowMs();
    this.startedCalls += 1;
    response.on('close', () => {
      this.endedCalls.set(call.code, (this.endedCalls.get(call.code) ?? 0) + 1);
      this.durations.add(systemClock.nowMs() - startedMs);
    });
  }
}
