/**
 * Converts between a `Verdict` (see `base/verdict.ts`) and the form in which a snapshot store keeps it.
 *
 * A verdict can name two backups, `savedAs` and `originalSavedAs`. Version 1 of the format has one field for both.
 * Version 2 has two fields, and is written only if a fenced node's state is a copy and the two backups differ. A
 * release that knows only version 1 can therefore read every other verdict.
 */

import type { StateVerdict } from '../base/ports/snapshot-store.ts';
import type { StateChecksum } from '../base/ports/state-machine.ts';
import { type FenceReason, type Origin, TRUSTED, type Verdict } from '../base/verdict.ts';
import { NO_LOG_ID } from '../core/ids.ts';
import { corruptionErrorIn } from './bytes.ts';
import * as is from './rpc/schema.ts';

/** Takes the place of the majority's checksum for a node that is fenced without a comparison. */
export const NO_CHECKSUM: StateChecksum = Object.freeze({ at: NO_LOG_ID, method: 'none', value: '' });

const storedVerdict = is.object<StateVerdict>({
  divergedFrom: is.nullable(is.object<StateChecksum>({ at: is.logId, method: is.string, value: is.string })),
  splitAt: is.nullable(is.logId),
  agreeing: is.array(is.array(is.nodeId)),
  isCopy: is.boolean,
  backup: is.nullable(is.string),
  source: is.nullable(is.nodeId),
  version: is.optional(is.matching('2', (value) => value === 2)),
  originalBackup: is.optional(is.nullable(is.string)),
});

/**
 * Parses a verdict that was stored as JSON.
 * @throws CorruptionError
 */
export function parseVerdict(json: string): StateVerdict {
  try {
    return is.validate(storedVerdict, JSON.parse(json));
  } catch (cause) {
    const corrupt = corruptionErrorIn('verdict on the state');
    throw corrupt('it has an unknown form', cause);
  }
}

/** Returns the stored form of a verdict, or `null` for `TRUSTED`, which need not be stored. */
export function encodeVerdict({ standing, origin }: Verdict): StateVerdict | null {
  const isCopy = origin.type === 'copy';
  const original = isCopy ? origin.originalSavedAs : null;
  const common = { divergedFrom: null, splitAt: null, agreeing: [], isCopy, backup: original, source: null };
  if (standing.type === 'trusted') {
    return isCopy ? common : null;
  }
  if (standing.type === 'split') {
    return { ...common, splitAt: standing.at, agreeing: standing.agreeing };
  }
  const { reason, agreeing, savedAs, source } = standing;
  const divergedFrom = reason.type === 'outvoted' ? reason.majority : NO_CHECKSUM;
  const stored = { ...common, divergedFrom, agreeing, backup: savedAs, source };
  return isCopy && original !== savedAs ? { ...stored, version: 2, originalBackup: original } : stored;
}

/** The inverse of `encodeVerdict`. */
export function decodeVerdict(stored: StateVerdict | null): Verdict {
  if (stored === null) {
    return TRUSTED;
  }
  const { divergedFrom, splitAt, agreeing, isCopy, backup, source, originalBackup = backup } = stored;
  const origin: Origin = isCopy ? { type: 'copy', originalSavedAs: originalBackup } : TRUSTED.origin;
  if (divergedFrom === null) {
    return { standing: splitAt === null ? TRUSTED.standing : { type: 'split', at: splitAt, agreeing }, origin };
  }
  const withoutMajority: FenceReason = { type: source === null ? 'unreadable' : 'operator' };
  const hasMajority = divergedFrom.method !== NO_CHECKSUM.method;
  const reason: FenceReason = hasMajority ? { type: 'outvoted', majority: divergedFrom } : withoutMajority;
  return { standing: { type: 'fenced', reason, agreeing, savedAs: backup, source }, origin };
}
