/** Generates the bytes that an attacker sends on a stream: mutated peer traffic, in valid or corrupt frames. */

import type { PeerRequest } from '../../../packages/consensus/src/base/ports/network.ts';
import { decodeRequestBatch, encodeRequestBatch } from '../../../packages/consensus/src/codec/peer/call-batch.ts';
import { decodeMessage } from '../../../packages/consensus/src/codec/peer/message-bytes.ts';
import { decodePeerRequest } from '../../../packages/consensus/src/codec/peer/peer-bytes.ts';
import { encodeFrame, type FrameType } from '../../../packages/consensus/src/codec/peer/peer-frame.ts';
import { decodeRequest } from '../../../packages/consensus/src/codec/rpc/methods.ts';
import type { Term } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { mutateBytes } from '../mutate-bytes.ts';
import type { FormatName, Recording } from '../recording/recording.ts';
import { repairFrames } from '../repair.ts';
import { FORMATS } from './formats.ts';

type Kind = readonly [type: FrameType, name: FormatName];

/** The frames that a node accepts on an inbound stream. */
const VALID: readonly Kind[] = [
  ['message', 'message'],
  ['message', 'message'],
  ['request', 'peer request'],
  ['request-batch', 'request batch'],
];
const ALL: readonly Kind[] = [
  ...VALID,
  ['hello', 'envelope'],
  ['response', 'peer response'],
  ['response-batch', 'response batch'],
];

/** The fraction of streams that have only valid frames. It is high because the first invalid frame ends a stream. */
const VALID_SHARE = 0.8;

/** @param count The maximum number of frames. */
export function hostileFrames(recording: Recording, random: SeededRandom, count: number): Uint8Array {
  const isValid = random.chance(VALID_SHARE);
  const frames = Array.from({ length: count }, () => hostileFrame(recording, random, isValid));
  const bytes = Buffer.concat(frames.flat());
  if (bytes.byteLength === 0 || isValid) {
    return bytes;
  }
  const broken = mutateBytes(bytes, random, bytes);
  if (random.chance(0.5)) {
    repairFrames(broken);
  }
  return broken;
}

/** Returns no bytes if the frame would claim leadership, or is undecodable although the stream must be valid. */
function hostileFrame(recording: Recording, random: SeededRandom, isValid: boolean): readonly Uint8Array[] {
  const [type, name] = random.pick(isValid ? VALID : ALL);
  const samples = recording.of(name);
  const sample = random.pick(samples);
  const body = mutateBytes(
    type === 'request-batch' ? withNewIds(sample, random) : sample,
    random,
    random.pick(samples),
  );
  FORMATS[name].repair(body);
  const isOmitted = wouldLead(type, body) ?? isValid;
  return isOmitted ? [] : encodeFrame({ type, id: random.below(2 ** 32), body: [body] });
}

/** A repeated request ID would end the stream. */
function withNewIds(batch: Uint8Array, random: SeededRandom): Uint8Array {
  return encodeRequestBatch(decodeRequestBatch(batch).map((item) => ({ ...item, id: random.below(2 ** 32) })));
}

/** The first term has a leader that all initial members know, so it cannot be taken over. */
const FIRST_TERM: Term = 1;

/**
 * True if the frame claims leadership of a later term; `null` if it cannot be decoded. Such frames are not sent: a node
 * that was offline must accept a leader that it does not know yet, so only authentication can stop them.
 */
function wouldLead(type: FrameType, body: Uint8Array): boolean | null {
  try {
    if (type === 'message') {
      const message = decodeMessage(body);
      return message.type === 'append-request' && message.term > FIRST_TERM;
    }
    if (type === 'request-batch') {
      return decodeRequestBatch(body).some(({ request }) => isLaterSnapshot(request));
    }
    return type === 'request' && isLaterSnapshot(decodePeerRequest(body));
  } catch {
    return null;
  }
}

function isLaterSnapshot({ method, body }: PeerRequest): boolean {
  return method === 'snapshot' && decodeRequest('snapshot', body).header.offer.term > FIRST_TERM;
}
