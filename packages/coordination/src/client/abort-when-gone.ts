/** Ties a lease to its key, which can be lost without the lease: deleted, or taken over by a lease that then ends. */
import { ConsensusError } from 'zlayer-consensus';
import { CoordinationError } from '../errors.ts';
import type { Lease } from '../lease/lease.ts';
import type { Ports } from '../system/system-ports.ts';
import type { KeysAccess } from './access.ts';
import { look, nextChange } from './next-change.ts';
import { pause, RETRY_MS } from './persist.ts';

export interface HeldKeyParts extends Pick<Ports, 'timers'> {
  readonly access: Pick<KeysAccess, 'look' | 'watch'>;
}

export interface HeldKey {
  readonly key: Uint8Array;
  /** If set, a key that was deleted and created again counts as gone. */
  readonly createRevision?: number;
}

/** Aborts the lease's signal with `LEASE_ENDED` when the key is gone, or with the error that prevents watching it. */
export async function abortWhenGone({ access, timers }: HeldKeyParts, lease: Lease, held: HeldKey): Promise<void> {
  const { key, createRevision } = held;
  const { signal } = lease;
  while (!signal.aborted) {
    try {
      const seen = await look(access, { type: 'range', key, isKeysOnly: true }, { signal });
      if (seen === null) {
        return;
      }
      const [current] = seen.keyValues;
      if (current === undefined || current.createRevision !== (createRevision ?? current.createRevision)) {
        throw new CoordinationError('LEASE_ENDED', `the key ${JSON.stringify(String(Buffer.from(key)))} was deleted`);
      }
      await nextChange(access, { key, only: 'delete', fromRevision: seen.revision + 1 }, { signal });
    } catch (error) {
      if (isRetried(error)) {
        await pause({ signal, timers }, RETRY_MS);
      } else {
        lease.abort(error);
      }
    }
  }
}

/**
 * A client with too many watches polls the key instead. A stopped node or a rejected credential also fails the renewals,
 * so the lease runs out unless the cause goes away.
 */
function isRetried(error: unknown): boolean {
  return error instanceof CoordinationError
    ? error.code === 'CLOSED'
    : ConsensusError.is(error) && (error.code === 'BUSY' || error.code === 'UNAUTHENTICATED');
}
