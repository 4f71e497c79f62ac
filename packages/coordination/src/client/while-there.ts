/** For a task that belongs to a key, which can be lost without its lease: deleted, or taken over by one that ends. */
import { CoordinationError } from '../errors.ts';
import type { KeysAccess } from './access.ts';
import { look, nextChange } from './next-change.ts';

/**
 * Runs the task, whose signal is aborted when there is no such key. Whose it is does not count: two who took it back from
 * each other would never end.
 * @throws CoordinationError `LEASE_ENDED` then, whatever came of the task
 */
export async function whileThere(
  access: KeysAccess,
  key: Uint8Array,
  task: (gone: AbortSignal) => void | Promise<void>,
): Promise<void> {
  const [gone, done] = [new AbortController(), new AbortController()];
  watchKey(access, key, done.signal).catch((error: unknown) => {
    // A node that has stopped has lost nothing yet: the lease tells when it has.
    if (!(error instanceof CoordinationError && error.code === 'CLOSED')) {
      gone.abort(error);
    }
  });
  try {
    await task(gone.signal);
  } finally {
    done.abort();
    gone.signal.throwIfAborted();
  }
}

/** Resolves with the signal, and rejects when the key is gone. */
async function watchKey(access: KeysAccess, key: Uint8Array, signal: AbortSignal): Promise<void> {
  for (;;) {
    const seen = await look(access, { type: 'range', key, isKeysOnly: true }, { signal });
    if (seen === null) {
      return;
    }
    if (seen.keyValues.length === 0) {
      throw new CoordinationError('LEASE_ENDED', `the key ${Buffer.from(key)} is gone: it will be registered again`);
    }
    await nextChange(access, { key, only: 'delete', fromRevision: seen.revision + 1 }, { signal });
  }
}
