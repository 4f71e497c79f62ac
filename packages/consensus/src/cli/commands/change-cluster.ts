/** `add`, `remove`, `transfer` and `snapshot`: what a person changes in a running cluster. */
import { clearLossMark } from '../../offline/clear-loss-mark.ts';
import { checkAddress, type OptionSpec } from '../arguments.ts';
import { CLUSTER_OPTIONS, ClusterClient } from '../cluster-client.ts';
import { type Call, type Command, EXIT_CODES } from '../command.ts';

const TIMEOUT: OptionSpec = {
  name: 'timeout-ms',
  value: 'MS',
  text: 'how long to wait (the proposeTimeoutMs of the node)',
};

/** Has it done, and says so. */
async function change({ args, work, print }: Call, action: string, request: object, done: string): Promise<number> {
  const timeoutMs = args.integer('timeout-ms', 1);
  const client = await ClusterClient.open(args, work.signal);
  await client.act(action, request, timeoutMs);
  print({ done }, () => done);
  return EXIT_CODES.ok;
}

function requiredId(call: Call, meaning: string): number {
  call.args.required('id', meaning);
  return call.args.integer('id', 1) ?? 0;
}

export const addCommand: Command = {
  name: 'add',
  summary: 'add a node to a running cluster',
  usage: ['--url URL --token-file FILE --id ID --address HOST:PORT [--learner]'],
  about: [
    'The node must run, and know no cluster. It becomes a learner, catches up, and gets a vote. When the time is over before that, it stays a learner and goes on: say it again later.',
    'In the place of a node that lost its data: remove that one first.',
  ],
  options: [
    ...CLUSTER_OPTIONS,
    { name: 'id', value: 'ID', text: 'of the new node' },
    { name: 'address', value: 'HOST:PORT', text: 'where the others reach it' },
    { name: 'learner', value: null, text: 'give it no vote' },
    TIMEOUT,
  ],
  run: async (call) => {
    const id = requiredId(call, 'the id of the new node');
    const address = checkAddress(call.args.required('address', 'where the others reach the new node'));
    const isLearner = call.args.has('learner');
    return await change(call, 'add', { id, address, isLearner }, `node ${id} is a ${isLearner ? 'learner' : 'voter'}`);
  },
};

export const removeCommand: Command = {
  name: 'remove',
  summary: 'remove a node from a running cluster',
  usage: ['--url URL --token-file FILE --id ID [--force]'],
  about: [
    'Voter or learner, dead or alive. Refused when the voters that answer would be no majority afterwards. Stop the process of the node then: it is no member any more.',
  ],
  options: [
    ...CLUSTER_OPTIONS,
    { name: 'id', value: 'ID', text: 'of the node to remove' },
    { name: 'force', value: null, text: 'also if no majority of the others answers: writes stop until it does' },
    TIMEOUT,
  ],
  run: async (call) => {
    const id = requiredId(call, 'the id of the node to remove');
    const force = call.args.has('force');
    return await change(call, 'remove', { id, force }, `node ${id} is no member any more`);
  },
};

export const transferCommand: Command = {
  name: 'transfer',
  summary: 'have another node lead a running cluster',
  usage: ['--url URL --token-file FILE [--id ID]'],
  about: ['Writes wait for a moment, and none fails. Without --id the voter takes over that is furthest.'],
  options: [...CLUSTER_OPTIONS, { name: 'id', value: 'ID', text: 'of the voter that shall lead' }, TIMEOUT],
  run: async (call) => {
    const id = call.args.integer('id', 1);
    return await change(
      call,
      'transfer',
      id === undefined ? {} : { id },
      id === undefined ? 'another node leads' : `node ${id} leads`,
    );
  },
};

export const drainCommand: Command = {
  name: 'drain',
  summary: 'have a running node get ready to be stopped, and wait until the others can do without it',
  usage: ['--url URL --token-file FILE'],
  about: [
    'The node at the URL gets no more requests from whoever asks whether it is ready, hands over its leadership, and waits until a majority of the others has caught up. Restart its process then. Of nodes that are drained at once, one after the other may stop.',
    'When the time is over before that, it goes on as before.',
  ],
  options: [...CLUSTER_OPTIONS, TIMEOUT],
  run: async (call) => await change(call, 'drain', {}, 'the node may be stopped'),
};

export const snapshotCommand: Command = {
  name: 'snapshot',
  summary: 'have a running node build a snapshot now',
  usage: ['--url URL --token-file FILE'],
  about: ['Of the node at the URL, so that a backup of it has the newest writes.'],
  options: CLUSTER_OPTIONS,
  run: async (call) => await change(call, 'snapshot', {}, 'the snapshot is stored'),
};

export const acceptLogLossCommand: Command = {
  name: 'accept-log-loss',
  summary: 'let a node that may have lost entries vote normally, at the risk of losing writes',
  usage: ['--url URL --token-file FILE', 'DIRECTORY'],
  about: [
    'For a node that reports LOG_INCOMPLETE and has no leader: give its URL, or stop it and give its data directory. Such a node recovers by itself once all voters are running, so use this only if a voter is permanently lost, or if it is the only voter.',
    'Acknowledged writes that only this node and the lost voter had are then lost.',
  ],
  options: [...CLUSTER_OPTIONS, TIMEOUT],
  run: async (call) => {
    const done = 'the node votes normally again';
    if (call.args.has('url')) {
      return await change(call, 'accept-log-loss', {}, done);
    }
    await clearLossMark(call.args.only('--url or the data directory'));
    call.print({ done }, () => done);
    return EXIT_CODES.ok;
  },
};

export const acceptClockJumpCommand: Command = {
  name: 'accept-clock-jump',
  summary: "let the time in the log follow a jump of the voters' wall clocks",
  usage: ['--url URL --token-file FILE'],
  about: [
    'For a cluster whose leader reports CLOCK_SKEW. Check the clocks first: the time in the log never decreases, so a jump forward cannot be undone.',
  ],
  options: [...CLUSTER_OPTIONS, TIMEOUT],
  run: async (call) => await change(call, 'accept-clock-jump', {}, 'the time in the log follows the wall clocks again'),
};
