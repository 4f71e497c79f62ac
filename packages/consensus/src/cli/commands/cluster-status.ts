/** `status`, `members` and `watch`: how a running cluster is. */
import { type OptionSpec, UsageError } from '../arguments.ts';
import { CLUSTER_OPTIONS, ClusterClient, SILENCE_MS } from '../cluster-client.ts';
import { membersText, statusText } from '../cluster-text.ts';
import { type Call, type Command, EXIT_CODES } from '../command.ts';
import { timeText } from '../values.ts';

const COMMON = {
  usage: ['--url URL [--token-file FILE]'],
  options: CLUSTER_OPTIONS satisfies readonly OptionSpec[],
} as const;

const TIMEOUT: OptionSpec = { name: 'timeout-ms', value: 'MS', text: `how long to wait for a node (${SILENCE_MS})` };

export const statusCommand: Command = {
  ...COMMON,
  name: 'status',
  options: [...CLUSTER_OPTIONS, TIMEOUT],
  summary: 'show who leads a running cluster, who is behind, and how many more may fail',
  about: [
    'Any node can be asked. If it knows the leader, that one is asked, too: it alone knows how far the others are.',
  ],
  run: async ({ args, work, print }: Call): Promise<number> => {
    const status = await (await ClusterClient.open(args, work.signal)).status(args.integer('timeout-ms', 1));
    print(status, () => statusText(status));
    return EXIT_CODES.ok;
  },
};

export const membersCommand: Command = {
  ...COMMON,
  name: 'members',
  options: [...CLUSTER_OPTIONS, TIMEOUT],
  summary: 'list the members of a running cluster',
  about: ['The table of status, without the rest.'],
  run: async ({ args, work, print }: Call): Promise<number> => {
    const status = await (await ClusterClient.open(args, work.signal)).status(args.integer('timeout-ms', 1));
    print(status.members, () => membersText(status));
    return EXIT_CODES.ok;
  },
};

export const canStopCommand: Command = {
  name: 'can-stop',
  summary: 'say by the exit code whether a node may be stopped now without a pause of writes',
  usage: ['--url URL [--token-file FILE] --id ID'],
  about: [
    'For restarts of one node after the other: 0 if the others that answer are a majority and have caught up, else 1. A leader that is shut down hands over first.',
  ],
  options: [...CLUSTER_OPTIONS, { name: 'id', value: 'ID', text: 'of the node to stop' }],
  run: async ({ args, work, print }: Call): Promise<number> => {
    args.required('id', 'the id of the node to stop');
    const id = args.integer('id', 1);
    const { members } = await (await ClusterClient.open(args, work.signal)).status();
    const member = members.find((each) => each.id === id);
    if (member === undefined) {
      throw new UsageError(`--id ${id} is no member: there are ${members.map((each) => each.id).join(', ')}`);
    }
    const canStop = member.canStop === true;
    print({ canStop }, () => `node ${id} ${canStop ? 'may be stopped' : 'must go on: wait until the others are well'}`);
    return canStop ? EXIT_CODES.ok : EXIT_CODES.failed;
  },
};

export const watchCommand: Command = {
  ...COMMON,
  name: 'watch',
  summary: 'print what happens on a running node, until it stops',
  about: [
    'Begins with what the node remembers. With --json there is a line each second, with the status and what happened.',
  ],
  run: async ({ args, work, terminal }: Call): Promise<number> => {
    const client = await ClusterClient.open(args, work.signal);
    for await (const update of client.watch()) {
      if (args.has('json')) {
        terminal.out(`${JSON.stringify(update)}\n`);
        continue;
      }
      for (const { atMs, level, message } of update.history) {
        terminal.out(`${timeText(atMs)}  ${level.padEnd(5)}  ${message}\n`);
      }
    }
    return EXIT_CODES.ok;
  },
};
