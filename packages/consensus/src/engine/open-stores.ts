/** The first part of a start: all that a node has is opened, belongs together, and says the same. */
import { ConsensusError } from '../base/errors.ts';
import { fatalError } from '../base/fatal-error.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import { checkNewStore } from '../storage/store-identity.ts';
import { loadInitialState, type StartState } from './recovery.ts';
import type { RuntimeParts } from './runtime-parts.ts';
import { BULK_TIMEOUT_FACTOR, withStorageTimeout } from './storage-timeout.ts';

export interface OpenedStores {
  readonly identity: StoreIdentity;
  readonly initial: StartState;
  /** Tells of writes that no call waits for: of one that failed already, or that will. */
  readonly onLateFailure: (tell: (error: unknown) => void) => void;
}

/** @throws CorruptionError, IdentityError, StorageError; what was opened is still open then */
export async function openStores(parts: RuntimeParts): Promise<OpenedStores> {
  const late = Promise.withResolvers<unknown>();
  const { nodeId, config, logger, logStore, snapshotStore, stateMachine, codec, random } = parts;
  const { clusterName, storageTimeoutMs } = config;
  const logState = await logStore.open({
    nodeId,
    clusterName,
    newInstanceId: random.uniqueId(),
    storageTimeoutMs,
    onFailure: late.resolve,
  });
  const { identity, warning } = logState;
  if (warning !== undefined) {
    logger.warn({ nodeId }, warning);
  }
  const snapshot = await snapshotStore.open(identity, { storageTimeoutMs });
  const opening = stateMachine.open(codec, identity, { storageTimeoutMs });
  const applied = await withStorageTimeout(parts, 'open the state', opening, BULK_TIMEOUT_FACTOR);
  checkNewStore(identity, Math.max(applied.lastApplied.index, snapshot?.meta.lastLogId.index ?? 0));
  const initial = await loadInitialState({ ...parts, logState, snapshot, applied }).catch((error: unknown) => {
    // What the application throws for an entry stops the node here as it does later.
    throw ConsensusError.is(error) ? error : fatalError(nodeId, error);
  });
  return { identity, initial, onLateFailure: (tell) => void late.promise.then(tell) };
}
