/** The bank from the command line: `npm run bank -w zlayer-sqlite -- --kills 100 [--meddle] [--node PROGRAM]...`. */
import { parseArgs } from 'node:util';
import { Random } from '../../../../test/support/random.ts';
import { runBank } from './run-bank.ts';

const { values } = parseArgs({
  options: {
    kills: { type: 'string', default: '100' },
    attemptForeignWrite: { type: 'boolean', default: false },
    node: { type: 'string', multiple: true },
  },
});
const seed = Date.now() % 2 ** 31;
console.log(
  await runBank(new Random(seed), {
    kills: Number(values.kills),
    programs: values.node,
    meddles: values.attemptForeignWrite,
  }),
);
