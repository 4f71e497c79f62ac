/** fast-check with a fixed seed. By default it takes a new seed in each run, so the same commit could pass or fail. */
import { configureGlobal } from 'fast-check';
import { TEST_SEED } from './random.ts';

configureGlobal({ seed: TEST_SEED });

// biome-ignore lint/performance: importing it from here ensures that the seed is set.
export * as fc from 'fast-check';
