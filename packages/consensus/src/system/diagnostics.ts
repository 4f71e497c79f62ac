/** Tells tools that watch a whole process what its nodes do. It costs nothing as long as none has subscribed. */
import { channel } from 'node:diagnostics_channel';

const events = channel('zlayer-consensus:event');

/** `event`: as `events()` of a node tells it. */
export function publishEvent(nodeId: number, event: object): void {
  if (events.hasSubscribers) {
    events.publish({ nodeId, event });
  }
}
