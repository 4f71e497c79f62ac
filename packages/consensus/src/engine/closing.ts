/** Stores that never answer: they must keep neither the node alive nor the process from ending. */
import type { RuntimeParts } from './runtime-parts.ts';

/** What a running node does by itself. */
interface Loop {
  stop(): Promise<void>;
}

/** Ends the loops, and then closes what they use. */
export async function closeRunning(parts: RuntimeParts, loops: readonly Loop[]): Promise<void> {
  const { network, stateMachine, snapshotStore, logStore } = parts;
  await closeWithin(parts, async () => {
    await Promise.allSettled([network.close(), ...loops.map((loop) => loop.stop())]);
    await Promise.allSettled([stateMachine.close(), snapshotStore.close()]);
    // The log store holds the directory lock. A process that waits for the lock must find everything else closed.
    await Promise.allSettled([logStore.close()]);
  });
}

/** Resolves when all is closed, or after `storageTimeoutMs`. */
async function closeWithin(
  { nodeId, config, timers, logger }: Pick<RuntimeParts, 'nodeId' | 'config' | 'timers' | 'logger'>,
  close: () => Promise<void>,
): Promise<void> {
  const { storageTimeoutMs } = config;
  const { promise: isLate, resolve } = Promise.withResolvers<void>();
  const timer = timers.setTimer(storageTimeoutMs, () => {
    const advice = 'what they hold stays locked until the process ends';
    logger.error({ nodeId }, `the stores were not closed within ${storageTimeoutMs} ms: ${advice}`);
    resolve();
  });
  await Promise.race([close(), isLate]);
  timer.cancel();
}

/** What was opened for a node that could not be started. */
export async function closeOpened(parts: RuntimeParts): Promise<void> {
  await closeRunning(parts, []);
}
