/** The bank from the command line: `npm run bank -w zlayer-sqlite -- --kills 100 [--meddle] [--node PROGRAM]...`. */
import { program } from 'commander';
import { Random } from '../../../../test/support/random.ts';
import { integer } from '../../../../tools/shared/command.ts';
import { runBank } from './run-bank.ts';

const { kills, meddle, node } = program
  .description('Runs bank transfers on three processes while killing them, and checks that no transfer is lost.')
  .option('--kills <n>', 'number of kills', integer({ min: 0 }), 100)
  .option('--meddle', 'also try to write to the database files with the sqlite3 program', false)
  .option('--node <program...>', 'the Node.js binary of each node')
  .parse()
  .opts<{ kills: number; meddle: boolean; node?: string[] }>();
const seed = Date.now() % 2 ** 31;
console.log(await runBank(new Random(seed), { kills, programs: node, meddles: meddle }));
