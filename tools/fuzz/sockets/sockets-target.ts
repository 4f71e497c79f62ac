/** Attacks the ports of a real cluster. The cluster must keep serving, and apply only what its client wrote. */
import { recordCluster } from '../recording/record-cluster.ts';
import type { FuzzTarget } from '../run/target.ts';
import { attack } from './attack.ts';
import { hostileFrames } from './hostile-frames.ts';
import { Victims } from './victims.ts';

/** The number of frames per stream. */
const COUNTS = [1, 3, 10, 200];

/** The probability of a client write after each stream. */
const WRITE_SHARE = 0.1;

export const target: FuzzTarget = {
  async prepare(seed) {
    const [recording, victims] = await Promise.all([recordCluster(seed), Victims.start()]);
    return async (random) => {
      const victim = random.pick(victims.all);
      const bytes = hostileFrames(recording, random, random.pick(COUNTS));
      const outcome = await attack(victim, bytes, random);
      victims.check(bytes);
      if (random.chance(WRITE_SHARE)) {
        await victims.write(random.below(3));
      }
      return outcome;
    };
  },
};
