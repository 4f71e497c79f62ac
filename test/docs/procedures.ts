/** The procedures that keep a cluster of three. Each follows its page, and works on whatever earlier ones have left. */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';
import { blocksOf, poll, type Site } from './site.ts';

export type Procedure = (site: Site) => Promise<void>;

/** Adapts a page's command to another node, and sends it to a node that is running. */
export function forNode(command: string, id: number, viaId: number): string {
  return command
    .replace(/--id \d/, `--id ${id}`)
    .replace(/--address 10\.0\.0\.\d/, `--address 10.0.0.${id}`)
    .replace(/--url 10\.0\.0\.\d/, `--url 10.0.0.${viaId}`);
}

/** Gives these machines a token and their `peers`. */
export async function configure(site: Site, ids: readonly number[]): Promise<void> {
  const [createToken = ''] = blocksOf('running', 'Starting a cluster');
  await site.run(createToken);
  for (const id of ids) {
    site.peers.set(id, ids);
  }
}

export async function startCluster(site: Site, ids: readonly number[]): Promise<void> {
  const [, , permit = ''] = blocksOf('running', 'Starting a cluster');
  await configure(site, ids);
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

/** Starts nodes whose directories are empty, and adds them to the cluster of node `viaId`. */
export async function addEmptyNodes(site: Site, ids: readonly number[], viaId: number): Promise<void> {
  const [add = ''] = blocksOf('membership', 'Adding a node');
  for (const id of ids) {
    await site.start(id);
    await site.run(forNode(add, id, viaId));
  }
}

/** Replaces a node that has stopped, and whose directory is empty. */
export async function replaceNode(site: Site, id: number, viaId: number): Promise<void> {
  const [remove = '', add = ''] = blocksOf('membership', 'Replacing a node');
  await site.run(forNode(remove, id, viaId));
  await site.start(id);
  await site.run(forNode(add, id, viaId));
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

async function addAndRemoveReadReplica(site: Site): Promise<void> {
  const [add = ''] = blocksOf('membership', 'Adding a node');
  const [remove = ''] = blocksOf('membership', 'Replacing a node');
  site.peers.set(4, [...site.runningIds, 4]);
  await site.start(4);
  assert.equal(await site.run(`${add.trim()} --learner`), 'node 4 is a learner\n');
  await site.write([4]);
  await site.checkData(4);
  await site.run(forNode(remove, 4, 1));
  await site.stop([4]);
  site.moveDataAway(4);
}

async function replaceFirstNode(site: Site): Promise<void> {
  await site.loseMachine(1);
  await site.write();
  await replaceNode(site, 1, 2);
}

/** Follows "Rolling restart", and calls `whileStopped` for each node. */
async function restartEachNode(site: Site, whileStopped?: (id: number) => Promise<unknown>): Promise<void> {
  const [drain = ''] = /zlayer-consensus drain .*/.exec(blocksOf('running', 'Rolling restart').join()) ?? assert.fail();
  for (const id of site.runningIds) {
    await site.run(drain.replace('$host', `10.0.0.${id}`));
    await site.stop([id]);
    await site.write();
    await whileStopped?.(id);
    await site.start(id);
    await poll(async () => (await site.statusOf(id)).health.ready, `node ${id} to be ready`);
  }
}

/** This is the only procedure that needs a state on disk. */
export async function compactEachNode(site: Site): Promise<void> {
  const blocks = findCodeBlocks(readRepositoryFile('docs/reference/cli.md'));
  const { code } = blocks.find((block) => block.code.startsWith('zlayer-consensus compact')) ?? assert.fail();
  await restartEachNode(site, async (id) => assert.match(await site.run(code, id), /compacted from/));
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

/** No program knows the new address of another node. */
async function setAddresses(site: Site): Promise<void> {
  const ids = site.runningIds;
  await site.stop(ids);
  for (const id of ids) {
    await site.changeAddress(id);
    site.peers.set(id, [id]);
  }
  for (const id of [1, 2]) {
    await site.run('zlayer-consensus set-address /var/lib/app --member 3 --address 10.0.0.3:9000', id);
  }
  await Promise.all(ids.map((id) => site.start(id)));
  for (const id of ids) {
    site.peers.set(id, ids);
  }
}

async function rotateToken(site: Site): Promise<void> {
  const [old, next] = [site.token, crypto.randomUUID()];
  const untilAccepted = async (token: string, isExpected: boolean): Promise<void> => {
    for (const id of site.runningIds) {
      await poll(async () => (await site.statusOf(id, token).then(Boolean, () => false)) === isExpected);
    }
  };
  writeFileSync(site.path('token'), `${old}\n${next}\n`);
  await untilAccepted(next, true);
  writeFileSync(site.path('token'), `${next}\n${old}\n`);
  await site.write();
  await site.verify();
  writeFileSync(site.path('token'), `${next}\n# ${old}\n`);
  await untilAccepted(old, false);
}

/** Moves the wall clocks of all machines a minute ahead, so no other procedure can follow it. */
export async function acceptClockJump(site: Site): Promise<void> {
  site.extraStatements = `
    const { now } = Date;
    process.once('SIGUSR2', () => (Date.now = () => now() + 60_000));
    console.log('started');`;
  await restartEachNode(site);
  site.extraStatements = '';
  const nodes = site.runningIds.map((id) => site.processOf(id));
  await Promise.all(nodes.map((node) => node.whenPrinted(/^started$/m)));
  for (const { child } of nodes) {
    child.kill('SIGUSR2');
  }
  await site.write();
  await site.untilReports((await site.statusOf(1)).leader?.id ?? assert.fail(), /^CLOCK_SKEW.*accept-clock-jump/);
  await site.run('zlayer-consensus accept-clock-jump --url 10.0.0.1:9000 --token-file /etc/orders/token');
  await site.write();
}

async function transferLeadership(site: Site): Promise<void> {
  await site.run('zlayer-consensus transfer --url 10.0.0.1:9000 --token-file /etc/orders/token');
}

/** Restores the page's backup, or the one at `file`, which has the writes `saved`. */
async function restore(site: Site, saved: readonly string[], file?: string): Promise<void> {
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

/** A node's first scheduled backup is due when it starts. */
async function restoreOwnBackup(site: Site): Promise<void> {
  const [startBackups = ''] = blocksOf('backups', 'Scheduled backups');
  const folder = site.path('backups/node-1');
  rmSync(folder, { recursive: true, force: true });
  await site.stop([1]);
  site.extraStatements = startBackups;
  await site.start(1);
  site.extraStatements = '';
  const find = () => (existsSync(folder) ? readdirSync(folder) : []).find((name) => /^backup-(?!.*partial)/.test(name));
  await poll(() => find() !== undefined);
  await restore(site, site.expected, `/backups/node-1/${find()}`);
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
  await addEmptyNodes(site, [1, 2], 3);
}

type ProcedureName =
  | 'replaceFirstNode'
  | 'addAndRemoveNode'
  | 'addAndRemoveReadReplica'
  | 'transferLeadership'
  | 'setAddresses'
  | 'rotateToken'
  | 'restoreOwnBackup'
  | 'changeAllAddresses'
  | 'backUpAndRestore'
  | 'restoreScheduledBackup'
  | 'recoverCopy'
  | 'replaceByAutopilot';

export const PROCEDURES: Readonly<Record<ProcedureName, Procedure>> = {
  replaceFirstNode,
  addAndRemoveNode,
  addAndRemoveReadReplica,
  transferLeadership,
  setAddresses,
  rotateToken,
  restoreOwnBackup,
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
