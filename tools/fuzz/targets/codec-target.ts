/** Fuzzes the decoders with mutations of recorded messages, log records and frame streams. */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import {
  encodeFrame,
  FRAME_TYPES,
  FrameReader,
  type FrameType,
} from '../../../packages/consensus/src/codec/peer/peer-frame.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { mutateBytes } from '../mutate-bytes.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import type { FormatName, Recording } from '../recording/recording.ts';
import { repairFrames } from '../repair.ts';
import { Finding, type FrameOutcome, type FuzzTarget } from '../run/target.ts';
import { tryExpansion } from './expansion.ts';
import { FORMATS, tryFormat } from './formats.ts';

const MAX_FRAME_BYTES = 64 * 1024;

/** Safe: the keys of `FRAME_TYPES` are the frame types. */
const TYPES = Object.keys(FRAME_TYPES) as FrameType[];

/**
 * Feeds a mutated stream to the reader in random chunks. The frames that it yields must re-encode to a prefix of it.
 */
function tryStream(recording: Recording, random: SeededRandom): FrameOutcome {
  const bodies = recording.of(random.pick(['message', 'peer request', 'peer response', 'envelope']));
  const frames = Array.from({ length: random.integer(1, 4) }, () => {
    const body = random.chance(0.1) ? [] : [random.pick(bodies)];
    return Buffer.concat(encodeFrame({ type: random.pick(TYPES), id: random.below(2 ** 32), body }));
  });
  const bytes = mutateBytes(Buffer.concat(frames), random, random.pick(frames));
  if (random.chance(0.9)) {
    repairFrames(bytes);
  }
  return readStream(bytes, random);
}

function readStream(bytes: Uint8Array, random: SeededRandom): FrameOutcome {
  const reader = new FrameReader({ maxFrameBytes: MAX_FRAME_BYTES });
  let at = 0;
  let writtenBytes = 0;
  while (at < bytes.byteLength) {
    const end = at + random.integer(1, random.pick([1, 30, 5000]));
    try {
      for (const { type, id, body } of reader.push(bytes.slice(at, end))) {
        const written = Buffer.concat(encodeFrame({ type, id, body: [body] }));
        if (written.compare(bytes, writtenBytes, writtenBytes + written.byteLength) !== 0) {
          throw new Finding(`stream: the frame at byte ${writtenBytes} re-encodes to different bytes`, bytes);
        }
        writtenBytes += written.byteLength;
      }
    } catch (error) {
      if (ConsensusError.is(error) && error.code === 'PROTOCOL') {
        return 'rejected';
      }
      throw error instanceof Finding ? error : new Finding(`stream: rejected with ${String(error)}`, bytes, error);
    }
    at = end;
  }
  return 'accepted';
}

/** The fraction of inputs that are streams of several frames, as on a connection. */
const STREAM_SHARE = 0.1;

/** The fraction of inputs that are generated requests of a client. Each takes far longer than another input. */
const EXPANSION_SHARE = 0.01;

/** The fraction of inputs whose checksums are not repaired. */
const UNREPAIRED_SHARE = 0.05;

export const target: FuzzTarget = {
  async prepare(seed) {
    const recording = await recordCluster(seed);
    // Safe: the keys of `FORMATS` are the format names.
    const names = Object.keys(FORMATS) as FormatName[];
    return (random) => {
      if (random.chance(STREAM_SHARE)) {
        return tryStream(recording, random);
      }
      if (random.chance(EXPANSION_SHARE)) {
        return tryExpansion(random);
      }
      const name = random.pick(names);
      const samples = recording.of(name);
      const sample = random.pick(samples);
      const bytes = mutateBytes(sample, random, random.pick(samples));
      if (!random.chance(UNREPAIRED_SHARE)) {
        FORMATS[name].repair(bytes);
      }
      return tryFormat(name, FORMATS[name], bytes);
    };
  },
};
