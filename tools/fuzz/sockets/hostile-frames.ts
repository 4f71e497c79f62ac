/** What a stranger sends over a stream: what nodes say to each other, changed, in frames that are sound or not. */

import { decodeMessage } from '../../../packages/consensus/src/codec/message-bytes.ts';
import { decodePeerRequest } from '../../../packages/consensus/src/codec/peer-bytes.ts';
import { encodeFrame, type FrameType } from '../../../packages/consensus/src/codec/peer-frame.ts';
import type { Term } from '../../../packages/consensus/src/core/ids.ts';
import { decodeRequest } from '../../../packages/consensus/src/rpc/methods.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { FORMATS } from '../codec/formats.ts';
import { mutateBytes } from '../mutation/mutate-bytes.ts';
import { repairFrames } from '../mutation/repair.ts';
import type { FormatName, Recording } from '../recording/recording.ts';

type Kind = readonly [type: FrameType, name: FormatName];

/** What a node takes over a stream that was opened to it. */
const SOUND: readonly Kind[] = [
  ['message', 'message'],
  ['message', 'message'],
  ['request', 'peer request'],
];
const ALL: readonly Kind[] = [...SOUND, ['hello', 'envelope'], ['response', 'peer response']];

/** A node ends a stream with the first frame that it does not understand: most streams have none. */
const SOUND_SHARE = 0.8;

/** `count`: frames that follow each other, at most. */
export function hostileFrames(recording: Recording, random: SeededRandom, count: number): Uint8Array {
  const isSound = random.chance(SOUND_SHARE);
  const frames = Array.from({ length: count }, () => hostileFrame(recording, random, isSound));
  const bytes = Buffer.concat(frames.flat());
  if (bytes.byteLength === 0 || isSound) {
    return bytes;
  }
  const broken = mutateBytes(bytes, random, bytes);
  if (random.chance(0.5)) {
    repairFrames(broken);
  }
  return broken;
}

/** Nothing, where it would be what this stranger does not send. */
function hostileFrame(recording: Recording, random: SeededRandom, isSound: boolean): readonly Uint8Array[] {
  const [type, name] = random.pick(isSound ? SOUND : ALL);
  const samples = recording.of(name);
  const body = mutateBytes(random.pick(samples), random, random.pick(samples));
  FORMATS[name].repair(body);
  const isLeftOut = wouldLead(type, body) ?? isSound;
  return isLeftOut ? [] : encodeFrame({ type, id: random.below(2 ** 32), body: [body] });
}

/** In the first term there is a leader, and all who formed the cluster know it. */
const FIRST_TERM: Term = 1;

/**
 * Whoever may connect may lead a later term: nodes that were away learn of new members from a leader whom they don't know.
 * That is for authentication to prevent. `null` for what nobody understands.
 */
function wouldLead(type: FrameType, body: Uint8Array): boolean | null {
  try {
    if (type === 'message') {
      const message = decodeMessage(body);
      return message.type === 'append-request' && message.term > FIRST_TERM;
    }
    const asked = type === 'request' ? decodePeerRequest(body) : null;
    return asked?.method === 'snapshot' && decodeRequest('snapshot', asked.body).header.offer.term > FIRST_TERM;
  } catch {
    return null;
  }
}
