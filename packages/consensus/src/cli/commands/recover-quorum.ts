/** `recover-quorum`: a survivor goes on alone. */

import type { RecoveryPlan } from '../../offline/index.ts';
import { recoverQuorum } from '../../offline/recover-quorum.ts';
import { checkAddress, UsageError } from '../arguments.ts';
import { type Call, type Command, EXIT_CODES } from '../command.ts';
import { BUMP_INDEX_OPTION, recoveryText } from '../recovery-text.ts';
import type { Terminal } from '../terminal.ts';

export const recoverQuorumCommand: Command = {
  name: 'recover-quorum',
  summary: 'let a survivor continue alone, when a majority is permanently lost',
  usage: ['[options] DIRECTORY --node-id ID'],
  about: [
    'The last resort, for when so many voters are gone for ever that no majority can come back. Makes the stopped survivor the only voter of a new cluster. Restart or repair the lost nodes instead, if that is possible in any way.',
    'Writes that were acknowledged but never reached this node are lost. Entries that it has but that were never committed take effect. Of several survivors, recover only the one that `compare` names.',
    'When no node can apply an entry, all of them stop at it, again after each restart: `--skip-entry` leaves it out. Its request is lost, with all that it would have done.',
    'Appends a membership entry in a new term and gives the directory a new cluster id. At its first start the node bumps its log index and compacts the log, so that positions and fencing tokens keep increasing. Nodes of the old cluster and this one refuse each other from then on. Start it, then add further nodes, with empty directories and ids that were never used.',
    'Copy the directory first. Asks before it changes anything.',
  ],
  options: [
    { name: 'node-id', value: 'ID', text: 'the id of the survivor whose directory it is' },
    { name: 'address', value: 'HOST:PORT', text: 'where others reach it (where they did so far)' },
    { name: 'skip-entry', value: 'INDEX', text: 'leave out the request that no node can apply' },
    BUMP_INDEX_OPTION,
    { name: 'yes', value: null, text: 'do not ask' },
    { name: 'dry-run', value: null, text: 'say what would be changed, and change nothing' },
  ],
  run,
};

async function run({ args, terminal, work, print }: Call): Promise<number> {
  const directory = args.only('the directory of the survivor');
  args.required('node-id', 'the id of the survivor');
  const nodeId = args.integer('node-id', 1) ?? 1;
  const address = args.text('address');
  if (address !== undefined) {
    checkAddress(address);
  }
  const skipEntry = args.integer('skip-entry', 1);
  const isDryRun = args.has('dry-run');
  const mustAsk = !isDryRun && !args.has('yes');
  if (mustAsk && !terminal.isInteractive) {
    throw new UsageError('nobody is there to be asked: look at --dry-run first, then say --yes');
  }
  const confirm = (plan: RecoveryPlan): boolean | Promise<boolean> => !mustAsk || ask(terminal, plan, work.signal);
  const { plan, isDone } = await recoverQuorum({
    directory,
    nodeId,
    address,
    skipEntry,
    bumpIndex: args.integer('bump-index', 0),
    isDryRun,
    confirm,
    ...work,
  });
  const outcome = isDone ? 'done' : isDryRun ? 'dry-run' : 'declined';
  print({ outcome, plan }, () => recoveryText(plan, outcome));
  return outcome === 'declined' ? EXIT_CODES.failed : EXIT_CODES.ok;
}

/** The plan is what is asked about. The name of the cluster can't be typed by mistake. */
async function ask(terminal: Terminal, plan: RecoveryPlan, signal: AbortSignal | undefined): Promise<boolean> {
  const { clusterName } = plan.before.identity;
  terminal.error(`${recoveryText(plan, 'dry-run')}\n\n`);
  const never = new AbortController().signal;
  const answer = await terminal.ask(`Type the name of the cluster, ${clusterName}, to go on: `, signal ?? never);
  return answer.trim() === clusterName;
}
