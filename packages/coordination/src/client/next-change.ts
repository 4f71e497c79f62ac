/** For those who look at the state again when something has changed, and need not see each change. */
import type { RangeRequest, RangeResponse } from '../core/requests.ts';
import { CompactedError } from '../errors.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { WatchRequest } from '../watch/watcher.ts';
import type { KeysAccess } from './access.ts';

/** The keys as they are now; `null` after the signal. */
export async function look(
  access: Pick<KeysAccess, 'look'>,
  request: RangeRequest,
  { signal }: WatchOptions,
): Promise<RangeResponse | null> {
  try {
    signal?.throwIfAborted();
    return await access.look(request, signal);
  } catch (error) {
    if (signal?.aborted === true) {
      return null;
    }
    throw error;
  }
}

/** Resolves with the next change of the watched keys, with the signal, or when only the state can tell what changed. */
export async function nextChange(
  state: Pick<KeysAccess, 'watch'>,
  request: WatchRequest,
  options: WatchOptions,
): Promise<void> {
  try {
    const changes = state.watch(request, options);
    await changes.next();
    await changes.return?.();
  } catch (error) {
    // The caller was slow, or a snapshot came that no longer has the change.
    if (!(error instanceof CompactedError)) {
      throw error;
    }
  }
}
