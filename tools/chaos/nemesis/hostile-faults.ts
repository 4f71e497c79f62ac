/** Somebody who reaches the nodes without being one, and sends what only looks like their messages. */
import { once } from 'node:events';
import { join } from 'node:path';
import { inOrder } from './victims.ts';
import { type Nemesis, names } from './world.ts';

/** Sends mutated peer messages from a non-member. It claims no nodes, so other nemeses can run against them. */
export const hostile: Nemesis = async (fault, { cluster, network, launcher, logDirectory, run }) => {
  const members = await inOrder(cluster, fault, true);
  const victims = fault.variant === 'leader' ? members.slice(0, 1) : members;
  const child = launcher.launch({
    module: 'nemesis/hostile-process.ts',
    args: [String(fault.atMs), run, ...victims.map((victim) => cluster.addressOf(victim))],
    namespace: network.clientNamespace,
    logFile: join(logDirectory, 'hostile.log'),
  });
  const ended = once(child, 'exit').then(() => {
    throw new Error('the attacker process exited during startup: see hostile.log');
  });
  await Promise.race([once(child, 'message'), ended]);
  ended.catch(() => undefined);
  return {
    what: `send hostile frames to ${names(victims)}`,
    end: async () => {
      child.kill('SIGKILL');
    },
  };
};
