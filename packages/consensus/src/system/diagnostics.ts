/** Tells tools that watch a whole process what its nodes do. It costs nothing as long as none has subscribed. */
import { channel } from 'node:diagnostics_channel';

const events = channel('zlayer-consensus:event');

/** `event`: as `events()` of a node tells it. */
export function publishEvent(nodeId: number, event: object): void {
  if (events.hasSubscribers) {
    events.publish({ nodeId, event });
  }
}

/** `ZLAYER_TRACE=N` has every Nth write traced to the standard error. Anything but a positive integer turns that off. */
export function traceOfEnvironment():
  | { every: number; nowMs: () => number; print: (table: string) => void }
  | undefined {
  const every = Number(process.env['ZLAYER_TRACE']);
  if (!Number.isSafeInteger(every) || every < 1) {
    return undefined;
  }
  return {
    every,
    nowMs: () => performance.timeOrigin + performance.now(),
    print: (table) => process.stderr.write(`${table}\n`),
  };
}
