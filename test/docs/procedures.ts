/** The procedures of membership.md and backups.md. Each follows its page, and works on whatever earlier ones have left. */
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { blocksOf, type Site } from './site.ts';

export type Procedure = (site: Site) => Promise<void>;

/** Adapts a page's command to another node, and sends it to a node that is running. */
function forNode(command: string, id: number, viaId: number): string {
  return command
    .replace(/--id \d/, `--id ${id}`)
    .replace(/--address 10\.0\.0\.\d/, `--address 10.0.0.${id}`)
    .replace(/--url 10\.0\.0\.\d/, `--url 10.0.0.${viaId}`);
}

export async function startCluster(site: Site, ids: readonly number[]): Promise<void> {
  const [createToken = '', , permit = ''] = blocksOf('running', 'Starting a cluster');
  await site.run(createToken);
  for (const id of ids) {
    site.peers.set(id, ids);
  }
  await Promise.all(ids.map((id) => site.start(id)));
  await site.run(permit);
  await site.verify();
}

export async function addNode(site: Site, id: number): Promise<void> {
  const [add = ''] = blocksOf('membership', 'Adding a node');
  const members = [...site.runningIds, id];
  site.peers.set(id, members);
  await site.start(id);
  await site.run(forNode(add, id, 1));
  for (const member of members) {
    site.peers.set(member, members);
  }
}

async function addAndRemoveNode(site: Site): Promise<void> {
  const [remove = ''] = blocksOf('membership', 'Replacing a node');
  await addNode(site, 4);
  await site.write();
  await site.verify();
  await site.run(forNode(remove, 4, 1));
  await site.stop([4]);
  site.moveDataAway(4);
  for (const member of site.runningIds) {
    site.peers.set(member, site.runningIds);
  }
}

async function replaceFirstNode(site: Site): Promise<void> {
  const [remove = '', add = ''] = blocksOf('membership', 'Replacing a node');
  await site.loseMachine(1);
  await site.write();
  await site.run(forNode(remove, 1, 2));
  await site.start(1);
  await site.run(forNode(add, 1, 2));
}

/** The replacement waits for a minute before it removes the lost member. */
async function replaceByAutopilot(site: Site): Promise<void> {
  site.extraOptions = 'join: true, autopilot: { voters: 3 }';
  for (const id of site.runningIds) {
    await site.stop([id]);
    await site.start(id);
    await site.verify();
  }
  await site.loseMachine(1);
  await site.write();
  await site.start(1);
}

async function changeAllAddresses(site: Site): Promise<void> {
  const ids = site.runningIds;
  await site.stop(ids);
  for (const id of ids) {
    await site.changeAddress(id);
  }
  await Promise.all(ids.map((id) => site.start(id)));
}

async function transferLeadership(site: Site): Promise<void> {
  await site.run('zlayer-consensus transfer --url 10.0.0.1:9000 --token-file /etc/orders/token');
}

/** Restores the page's backup, or the one at `file`, which has the writes `saved`. */
async function restore(site: Site, saved: readonly number[], file?: string): Promise<void> {
  const [command = '', addOthers = ''] = blocksOf('backups', 'Restoring');
  await site.write();
  const ids = site.runningIds;
  await site.stop(ids);
  for (const id of ids) {
    site.moveDataAway(id);
  }
  await site.run(file === undefined ? command : command.replace(/\/backups\/\S+/, file));
  site.expected = saved;
  await site.start(1);
  await site.verify();
  await Promise.all([site.start(2), site.start(3)]);
  await site.run(addOthers);
}

async function backUpAndRestore(site: Site): Promise<void> {
  const [backUp = ''] = blocksOf('backups', 'Backing up');
  await site.run(backUp).catch(async (error: Error) => {
    const [, file = ''] = /(\S+) already exists: remove it/.exec(error.message) ?? assert.fail(error);
    rmSync(file);
    await site.run(backUp);
  });
  await restore(site, site.expected);
}

async function restoreScheduledBackup(site: Site): Promise<void> {
  const [, fromCron = ''] = blocksOf('backups', 'Scheduled backups');
  await site.run(fromCron);
  const names = readdirSync(site.path('backups/node-1')).filter((name) => name.startsWith('backup-'));
  await restore(site, site.expected, `/backups/node-1/${names.sort().at(-1)}`);
}

async function recoverCopy(site: Site): Promise<void> {
  const [copyAndRecover = ''] = blocksOf('backups', 'Backing up without a quorum');
  await site.loseMachine(1);
  await site.loseMachine(2);
  await site.stop([3]);
  // The folder stays, so that the next run finds it.
  await site.run(`${copyAndRecover.trim()} --yes\nrm -r /var/lib/app\ncp -a "$copy" /var/lib/app`, 3);
  await site.start(3);
  await site.verify();
  const [add = ''] = blocksOf('membership', 'Adding a node');
  for (const id of [1, 2]) {
    await site.start(id);
    await site.run(forNode(add, id, 3));
  }
}

type ProcedureName =
  | 'replaceFirstNode'
  | 'addAndRemoveNode'
  | 'transferLeadership'
  | 'changeAllAddresses'
  | 'backUpAndRestore'
  | 'restoreScheduledBackup'
  | 'recoverCopy'
  | 'replaceByAutopilot';

export const PROCEDURES: Readonly<Record<ProcedureName, Procedure>> = {
  replaceFirstNode,
  addAndRemoveNode,
  transferLeadership,
  changeAllAddresses,
  backUpAndRestore,
  restoreScheduledBackup,
  recoverCopy,
  replaceByAutopilot,
};

/** Runs a procedure with writes before and after it, and checks that one cluster has all the writes that it should. */
export async function runBetweenWrites(site: Site, procedure: Procedure): Promise<void> {
  await site.write();
  await site.verify();
  await procedure(site);
  await site.verify();
  await site.write();
}
