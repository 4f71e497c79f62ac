/** Fetches applied requests in pieces, from any node that answers. */

import type { AppliedBatch } from '../apply/change-feed.ts';
import { ConsensusError } from '../base/errors.ts';
import { decodeRecord } from '../codec/record.ts';
import type { Entry } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';
import type { Asker } from './retrying-client.ts';

/** With nothing new, a node answers after half of this. */
const ASK_MS = 20_000;

/** The next index of the first node that answers. */
export async function askNow(asker: Asker, signal: AbortSignal | undefined): Promise<LogIndex> {
  const question = { method: 'changes', request: { from: null } } as const;
  const { result } = await asker.call(question, { signal, timeoutMs: ASK_MS });
  return result.nextIndex;
}

/** Retries indefinitely, on any node: positions are the same on all. */
export async function askPiece(asker: Asker, from: LogIndex, signal: AbortSignal | undefined): Promise<AppliedBatch> {
  const question = { method: 'changes', request: { from }, isLongPoll: true } as const;
  for (;;) {
    try {
      const { payload, nextIndex } = (await asker.call(question, { signal, timeoutMs: ASK_MS })).result;
      if (nextIndex > from) {
        return { requests: entriesIn(payload), nextIndex };
      }
    } catch (error) {
      const mayPass = ConsensusError.is(error) && error.retry === 'safe' && error.code !== 'STOPPED';
      if (!mayPass || signal?.aborted === true) {
        throw error;
      }
      await asker.pause(signal);
    }
  }
}

function entriesIn(bytes: Uint8Array): readonly Entry[] {
  const entries: Entry[] = [];
  for (let offset = 0; offset < bytes.byteLength; ) {
    const { entry, nextOffset } = decodeRecord(bytes, offset);
    entries.push(entry);
    offset = nextOffset;
  }
  return entries;
}
