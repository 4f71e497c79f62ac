/** The bank through @libsql/client: `npm run bank:remote -w zlayer-sqlite -- --kills 20`. */
import { program } from 'commander';
import { Random } from '../../../../test/support/random.ts';
import { integer } from '../../../../tools/shared/command.ts';
import { runRemoteBank } from './run-bank.ts';

const { kills, seed } = program
  .description('Runs bank transfers through @libsql/client while killing nodes, and checks every outcome.')
  .option('--kills <n>', 'number of kills', integer({ min: 0 }), 20)
  .option('--seed <n>', 'seed of the transfers and the victims', integer({ min: 0 }), 1)
  .parse()
  .opts<{ kills: number; seed: number }>();
console.log({ kills, ...(await runRemoteBank(new Random(seed), kills)) });
