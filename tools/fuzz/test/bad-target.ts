/** A fuzz target that fails after a few frames. */
import { Finding, type FuzzTarget } from '../run/target.ts';

/** The seed selects the kind of failure. */
export const BAD_SEEDS = { throws: 1, hangs: 2, hoards: 3 } as const;

const GOOD_FRAMES = 5;

export const target: FuzzTarget = {
  async prepare(seed) {
    let frames = 0;
    return () => {
      frames += 1;
      if (frames <= GOOD_FRAMES) {
        return 'rejected';
      }
      if (seed === BAD_SEEDS.throws) {
        throw new Finding('decoded incorrectly', Uint8Array.of(1, 2, 3));
      }
      const hoard: number[][] = [];
      while (seed !== BAD_SEEDS.hangs) {
        hoard.push(new Array<number>(1_000_000).fill(hoard.length + 0.5));
      }
      for (;;) {}
    };
  },
};
