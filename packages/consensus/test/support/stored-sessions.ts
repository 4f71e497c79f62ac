/** Finds the client sessions in the replicated state of a node. */
import { openSnapshot } from '../../src/codec/snapshot-records.ts';
import { sessionsIn } from '../../src/engine/apply/session-storage.ts';
import type { Runtime } from '../../src/node/runtime/runtime.ts';

export async function storedSessionCount({ stateMachine, codec }: Runtime): Promise<number> {
  const snapshot = await stateMachine.snapshot();
  try {
    const { records } = await openSnapshot(snapshot.codecId, snapshot.chunks());
    return [...sessionsIn(codec, records)].length;
  } finally {
    await snapshot.close();
  }
}
