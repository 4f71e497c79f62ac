/**
 * Flips one bit at a time in an LMDB state file, then opens, reads and modifies the state, and counts the outcomes:
 * `npx node --conditions=zlayer-source tools/proofs/bit-flips.ts`. Exits with 1 if a flip led to a wrong result.
 */
import { program } from 'commander';
import { countFlips, runBitFlips } from '../../packages/lmdb/test/state/bit-flips.ts';
import { integer } from '../shared/command.ts';

const { flips: count, seed } = program
  .description('Flips bits in an LMDB state file, and checks that each flip is harmless or detected.')
  .option('--flips <n>', 'flips in each of meta pages, tree pages and values', integer({ min: 1 }), 300)
  .option('--seed <n>', 'seed for the choice of bits', integer({ min: 0 }), 1)
  .parse()
  .opts<{ flips: number; seed: number }>();

const flips = await runBitFlips(count, seed);
for (const [name, number] of countFlips(flips)) {
  console.log(`${String(number).padStart(6)}  ${name}`);
}
for (const { bit, area, result, message } of flips) {
  if (result === 'harmless' || result === 'detected') {
    continue;
  }
  console.log(`${area}, byte ${bit >> 3}, bit ${bit & 7}: ${result} ${message}`);
}
process.exitCode = flips.some(({ result }) => result === 'wrong') ? 1 : 0;
