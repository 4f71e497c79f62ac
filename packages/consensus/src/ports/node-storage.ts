/** A node's log, together with the snapshots that replace its purged entries. */
import type { ConfigProblem } from '../base/errors.ts';
import type { LogStore } from './log-store.ts';
import type { SnapshotStore } from './snapshot-store.ts';

/**
 * One node's log with its snapshots. `openDurableStorage` and `MemStorage` make it; pass custom stores as
 * `{ logStore, snapshotStore }`. Both must be durable, or neither.
 */
export interface NodeStorage {
  readonly logStore: LogStore;
  readonly snapshotStore: SnapshotStore;
  /** Addresses of moved members, tried when no leader is heard. `zlayer-consensus set-address` writes them. */
  readonly knownAddresses?: readonly string[] | undefined;
}

const CURE = 'pass what openDurableStorage resolves with as a whole, or a MemStorage to keep everything in memory';

/** Lists the ways in which this combination of stores and state would lose data. */
export function storageProblems(
  storage: Partial<NodeStorage> | undefined,
  state: { readonly isDurable: boolean },
): readonly ConfigProblem[] {
  const [log, snapshots] = [storage?.logStore, storage?.snapshotStore];
  if (log === undefined || snapshots === undefined) {
    return [{ field: 'storage', value: storage, rule: `must have a logStore and a snapshotStore: ${CURE}` }];
  }
  const problems: ConfigProblem[] = [];
  if (snapshots.isDurable !== log.isDurable) {
    const rule =
      `must be ${log.isDurable}, as that of the log store: entries are cut from the log when a snapshot covers them, ` +
      `and a restart would lose them with the snapshot; ${CURE}`;
    problems.push({ field: 'storage.snapshotStore.isDurable', value: snapshots.isDurable, rule });
  }
  if (state.isDurable && !log.isDurable) {
    const rule = `must be false beside a log in memory, which a restart would lose; ${CURE}`;
    problems.push({ field: 'stateMachine.isDurable', value: true, rule });
  }
  return problems;
}
