/** In the thread of the application: what `RemoteFile` asks of the database. */
import type { AppliedState, Entry, StateSnapshot, StoreIdentity } from 'zlayer-consensus';
import { freeBytes } from 'zlayer-consensus/internal';
import { SNAPSHOT_CODEC_ID } from '../state-machine/group-entries.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import type { Call, Handlers } from './calls.ts';
import type { SnapshotHead } from './remote-file.ts';

interface OpenSnapshot {
  readonly snapshot: StateSnapshot;
  readonly chunks: AsyncIterator<Uint8Array>;
}

/** `RemoteFile` has decoded the payloads. */
const DECODED = { decodeRequest: (group: Uint8Array): Uint8Array => group };

/** `call` leads to the thread of the node. */
export function stateHandlers(state: SqliteStateMachine, call: Call): Handlers {
  const snapshots = new Map<number, OpenSnapshot>();
  let lastId = 0;
  const readRestored = async function* (): AsyncGenerator<Uint8Array, void> {
    for (;;) {
      // A cast: this is the result of `nextChunk`.
      const chunk = (await call('nextChunk', [])) as Uint8Array | null;
      if (chunk === null) {
        return;
      }
      yield chunk;
    }
  };
  return {
    open: (_signal, identity: StoreIdentity) => state.open(DECODED, identity),
    apply(_signal, entries: readonly Entry[]) {
      const results = state.apply(entries);
      for (const { payload } of entries) {
        freeBytes(payload);
      }
      return results;
    },
    persist: () => state.persist(),
    condition: () => state.condition,
    readPages: (_signal, first: number, count: number) => state.readPages(first, count),
    async snapshot(): Promise<SnapshotHead> {
      const snapshot = await state.snapshot();
      lastId += 1;
      snapshots.set(lastId, { snapshot, chunks: snapshot.chunks()[Symbol.asyncIterator]() });
      return { id: lastId, applied: snapshot.applied };
    },
    async readSnapshot(_signal, id: number): Promise<Uint8Array | null> {
      const next = await snapshots.get(id)?.chunks.next();
      return next === undefined || next.done === true ? null : next.value;
    },
    async closeSnapshot(_signal, id: number): Promise<void> {
      await snapshots.get(id)?.snapshot.close();
      snapshots.delete(id);
    },
    restore: (_signal, { lastApplied, ...rest }: AppliedState) =>
      state.restore({ ...rest, id: '', lastLogId: lastApplied }, SNAPSHOT_CODEC_ID, readRestored()),
    close: () => state.close(),
  };
}
