/** The encoding of a state's applied position. */

import type { AppliedState } from 'zlayer-consensus/ports';
import {
  beginChecksummed,
  finishChecksummed,
  type MakeError,
  openChecksummed,
  readStoredMembership,
  writeStoredMembership,
} from 'zlayer-consensus/toolkit';

/**
 * Encodes the position of a durable state machine, which stores it with its data and at the start of its snapshots.
 * Equal positions have equal encodings on every node. The caller owns the result.
 */
export function encodeAppliedState({ lastApplied, lastTimeMs, membership }: AppliedState): Uint8Array {
  const writer = beginChecksummed('applied state');
  writer.logId(lastApplied);
  writer.counter(lastTimeMs);
  writeStoredMembership(writer, membership);
  return finishChecksummed(writer);
}

/** Decodes the result of `encodeAppliedState`. Throws an error from `makeError` if it is truncated or corrupt. */
export function decodeAppliedState(bytes: Uint8Array, makeError: MakeError): AppliedState {
  const reader = openChecksummed('applied state', bytes, makeError);
  const applied: AppliedState = {
    lastApplied: reader.logId(),
    lastTimeMs: reader.counter(),
    membership: readStoredMembership(reader),
  };
  reader.end();
  return applied;
}
