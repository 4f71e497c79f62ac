/** Fuzzes the decoders with mutations of recorded messages, log records and frame streams. */
import { mutateBytes } from '../mutation/mutate-bytes.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import type { FormatName } from '../recording/recording.ts';
import type { FuzzTarget } from '../run/target.ts';
import { FORMATS } from './formats.ts';
import { tryStream } from './frame-stream.ts';
import { tryFormat } from './try-format.ts';

/** The fraction of inputs that are streams of several frames, as on a connection. */
const STREAM_SHARE = 0.1;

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
