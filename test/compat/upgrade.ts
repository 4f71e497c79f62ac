/**
 * The upgrade test of CI and `npm run release`: takes each product from the tarballs of the previous release to those in
 * `release/`, under checked load. It rolls back while one node is not upgraded yet, and is refused afterwards. All nodes
 * are also killed, and replay the entries of both cluster versions. See docs/internals/development.md for its settings.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { stopOnSignals } from 'zlayer-consensus';
import { PROTOCOL_MAX, PROTOCOL_MIN } from 'zlayer-consensus/ports';
import { RELEASE_FOLDER } from '../../tools/package/tarballs.ts';
import { ROOT } from '../../tools/package/workspaces.ts';
import { hashesOf } from '../support/hashes-of.ts';
import { killAllCommands, Project } from './project.ts';
import {
  ALARM,
  Cluster,
  LOCKS_PROGRAM,
  type Member,
  PROGRAM,
  type Release,
  retry,
  TABLES_MODULE,
} from './upgrade-cluster.ts';
import { testRequestVersions } from './upgrade-versions.ts';
import {
  type Activation,
  type Audit,
  checkAudit,
  checkEffects,
  notFound,
  OVERFLOW_ID,
  throwing,
  withTimer,
  writeOf,
} from './upgrade-writes.ts';

/** The commit of release 0.11.0. Change it after each release. */
const PREVIOUS_RELEASE = 'fbcc6d508';

const { PREVIOUS_TARBALLS, CURRENT_TARBALLS = RELEASE_FOLDER, UPGRADE_PRODUCTS } = process.env;
const PRODUCTS_WITH_BUDGET = ['lmdb', 'tables'];
const PRODUCTS_WITH_COMMANDS = ['memory', ...PRODUCTS_WITH_BUDGET, 'groups'];
const PRODUCTS = UPGRADE_PRODUCTS?.split(',') ?? [...PRODUCTS_WITH_COMMANDS, 'sqlite', 'coordination', 'etcd'];
const PRODUCTS_WITH_KEYS = [...PRODUCTS_WITH_COMMANDS, 'sqlite'];
/** The others are called over HTTP. */
const PRODUCTS_WITH_CLIENTS = [...PRODUCTS_WITH_COMMANDS, 'coordination'];
/** The backups of the others hold only the application's data, and no cluster version. */
const PRODUCTS_WITH_VERSIONED_BACKUPS = [...PRODUCTS_WITH_COMMANDS, 'coordination'];
const ACTIVATION = new RegExp(`activated cluster version ${PROTOCOL_MAX}`);
const REFUSAL = new RegExp(`(has format|needs cluster) version ${PROTOCOL_MAX}, but`);
const OVERFLOW = /Maximum call stack size exceeded/;

test('the upgrade from the previous release', async (t) => {
  stopOnSignals(killAllCommands);
  const projects = {
    previous: await install(t, PREVIOUS_TARBALLS ?? (await packPreviousRelease(t))),
    current: await install(t, CURRENT_TARBALLS),
  };
  const folders = { previous: projects.previous.folder, current: projects.current.folder };
  for (const product of PRODUCTS) {
    await t.test(product, (inner) => new Upgrade(product, new Cluster(inner, product, folders)).run());
  }
  if (PRODUCTS.includes('tables')) {
    await testRequestVersions(t, folders);
  }
});

async function packPreviousRelease(t: TestContext): Promise<string> {
  const checkout = new Project(t, '');
  await checkout.run(`git -C ${ROOT} archive --output ${checkout.folder}/source.tar ${PREVIOUS_RELEASE}`);
  for (const command of ['tar xf source.tar', 'npm ci', 'npm run pack']) {
    await checkout.run(command);
  }
  return join(checkout.folder, 'release');
}

async function install(t: TestContext, tarballs: string): Promise<Project> {
  const project = new Project(t, tarballs);
  project.write('package.json', '{}');
  project.addFixtures(PROGRAM, TABLES_MODULE, LOCKS_PROGRAM);
  await project.run(`npm install ${tarballs}/*.tgz`);
  return project;
}

async function expectRefusal(member: Member): Promise<void> {
  await retry(() => assert.match(member.stderr, REFUSAL));
  assert.deepEqual(await member.exit, [1, null]);
  assert.doesNotMatch(member.stdout, /^started$/m);
}

/** The first write, and the index after which the log is to be replayed. */
interface ReplayStart {
  readonly writeId: number;
  readonly index: number;
}

class Upgrade {
  readonly #product: string;
  readonly #cluster: Cluster;
  /** The length of each process's output after the last deliberate divergence. */
  readonly #excused = new Map<Member, number>();
  readonly #total = { acknowledged: 0, failed: 0, gapMs: 0, keys: 0 };
  /** True if the log gets a command that overflows the stack. */
  readonly #overflows: boolean;
  #activation: Activation | null = null;
  #lastId = 3;
  /** Clients of the previous release that hold locks while a majority runs; only with `zlayer-coordination`. */
  #lockHolders: Member | null = null;

  constructor(product: string, cluster: Cluster) {
    this.#product = product;
    this.#cluster = cluster;
    this.#overflows = product === 'memory' || PRODUCTS_WITH_BUDGET.includes(product);
  }

  async run(): Promise<void> {
    const cluster = this.#cluster;
    await this.#step('start', () => cluster.form().then(() => retry(() => cluster.member(1).call('writeLarge'))), true);
    await this.#useClient('previous');
    await this.#holdLocks();
    const restoreOld = await this.#backUp('before');
    // SQLite fences no node: it repairs a file that differs.
    await (this.#product === 'sqlite'
      ? this.#step('upgrade node 1', () => cluster.replace(1, 'current'))
      : this.#step('fence, upgrade and repair node 1', () => this.#upgradeFenced(1), true));
    await this.#tryMixed('previous');
    await this.#step('upgrade node 2', () => cluster.replace(2, 'current'));
    await this.#tryMixed('current');
    await this.#step('restore the backup from before', () => restoreOld('current'));
    await this.#useNewGroup('create a group beside the previous release', 1);
    await this.#step('audit beside the previous release', () => this.#audit());
    await this.#step('restore a new backup on the previous release', () => this.#restoreMixedBackup());
    await this.#returnAndUpgrade();
    await this.#finish();
    await this.#releaseLocks();
    const { acknowledged, failed, gapMs, keys } = this.#total;
    const oldKeys = keys === 0 ? 0 : this.#activation?.earlierIds.filter((id) => writeOf(id).isKeyed).length;
    console.log(
      `${this.#product}, in all: ${acknowledged} acknowledged, ${failed} failed, longest gap ${Math.round(gapMs)} ms, ` +
        `${keys} keys repeated, ${oldKeys} of them from before the activation`,
    );
  }

  /**
   * Node 3 stays on the previous release, which keeps the cluster version from rising. Each release also replays entries
   * that the other has applied.
   */
  async #returnAndUpgrade(): Promise<void> {
    this.#cluster.keepsLog = true;
    const moveBoth = async (release: Release): Promise<void> => {
      await this.#step(`move node 1 to the ${release} release`, () => this.#move(1, release, 'SIGTERM'));
      const kill = (): Promise<void> => this.#move(2, release, 'SIGKILL');
      await this.#step(`kill -9 node 2, and move it to the ${release} release`, kill, true);
    };
    await moveBoth('previous');
    await this.#useNewGroup('use the new group after the rollback', 2);
    await moveBoth('current');
  }

  /** Upgrades the last node, which activates the new cluster version. Each audit repeats the previous release's keys too. */
  async #finish(): Promise<void> {
    const start = await this.#step('upgrade node 3', () => this.#upgradeLast());
    await this.#useNewGroup('use the new group after the upgrade', 3);
    await this.#exceedBudget();
    // The outage can outlast the deadline of a call for a lock.
    await this.#releaseLocks();
    if (this.#overflows) {
      await this.#step('overflow the stack', () => this.#overflow());
    }
    await this.#step('kill -9 all nodes', () => this.#killAll(start), true);
    await this.#holdLocks();
    if (PRODUCTS_WITH_BUDGET.includes(this.#product)) {
      await this.#step('large write in slices', () => this.#cluster.member(1).call('writeLarge'));
    }
    await this.#step('refuse the rollback', () => this.#refuseRollback(3));
    await this.#step('upgrade the client', () => this.#useClient('current'));
    await this.#step('join after the upgrade', async () => this.#remove(await this.#join('current')));
    await this.#step('restore a backup of the new release', () => this.#restoreNewBackup());
    await this.#step('audit', () => this.#audit());
  }

  async #useClient(release: Release): Promise<void> {
    if (PRODUCTS_WITH_CLIENTS.includes(this.#product)) {
      await this.#cluster.useClient(release);
    }
  }

  async #move(id: number, release: Release, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    await this.#cluster.stop(id, signal);
    this.#cluster.saveState(id);
    await this.#cluster.start(id, release);
  }

  /** A node builds a snapshot when it stops, so the entries of the old version to replay are written while it is down. */
  async #upgradeLast(): Promise<ReplayStart> {
    const cluster = this.#cluster;
    await cluster.stop(3);
    cluster.saveState(3);
    const start = { writeId: cluster.writeCount, index: (await cluster.logOf(3)).lastIndex };
    await this.#exceedBudget();
    await cluster.check();
    assert.doesNotMatch(cluster.output, ACTIVATION);
    assert.deepEqual(cluster.versions, [PROTOCOL_MIN]);
    const earlierIds = [...cluster.results.keys()];
    await cluster.start(3, 'current');
    await retry(() => assert.match(cluster.output, ACTIVATION));
    await retry(() => assert.deepEqual(cluster.versions, [PROTOCOL_MAX]));
    this.#activation = { earlierIds, firstId: cluster.writeCount };
    return start;
  }

  /** The previous release has no budget of changes, so none applies before the activation. */
  async #exceedBudget(): Promise<void> {
    if (PRODUCTS_WITH_BUDGET.includes(this.#product)) {
      const calling = this.#cluster.member(1).call('exceedBudget');
      await (this.#activation === null ? calling : assert.rejects(calling, /exceed the limit of one transaction/));
    }
  }

  /** The previous release must refuse the node's directory, and change nothing in it. */
  async #refuseRollback(id: number): Promise<void> {
    const cluster = this.#cluster;
    await cluster.stop(id);
    const before = hashesOf(cluster.directoryOf(id));
    await expectRefusal(cluster.launch(id, 'previous'));
    assert.deepEqual(hashesOf(cluster.directoryOf(id)), before);
    await cluster.start(id, 'current');
  }

  /** Resolves when each node has saved a checksum after the overflow, and so can replay it without an operator. */
  async #overflow(): Promise<void> {
    const caller = this.#cluster.member(1);
    await assert.rejects(caller.call('overflow', OVERFLOW_ID), { code: 'APPLY_FAILED', message: OVERFLOW });
    const index = await caller.call<number>('appliedIndex');
    for (const member of this.#cluster.serving.values()) {
      await retry(async () => assert.ok((await member.call<number>('checksumIndex')) >= index));
    }
  }

  /** Each node must run all entries since `start` again, and get the same results. */
  async #killAll(start: ReplayStart): Promise<void> {
    const cluster = this.#cluster;
    const ids = [...cluster.serving.keys()];
    const writes = await this.#audit();
    await Promise.all(ids.map((id) => cluster.stop(id, 'SIGKILL')));
    for (const id of ids) {
      cluster.revertState(id);
      const { lastIndex, coveredIndex } = await cluster.logOf(id);
      assert.ok(coveredIndex <= start.index, `a snapshot of node ${id} covers entries that it should replay`);
      console.log(`${this.#product}: node ${id} replays at least the entries ${start.index + 1} to ${lastIndex}`);
    }
    cluster.keepsLog = false;
    await Promise.all(ids.map((id) => cluster.start(id, 'current')));
    const expected = throwing(writes).filter((id) => id >= start.writeId);
    assert.ok(expected.length > 0, 'the log lacks commands that threw');
    if (this.#overflows) {
      expected.push(OVERFLOW_ID);
    }
    await this.#audit();
    for (const id of PRODUCTS_WITH_COMMANDS.includes(this.#product) ? ids : []) {
      const { thrown = [] } = await cluster.member(id).call<Audit>('audit');
      assert.deepEqual(notFound(expected, thrown), [], `node ${id} has not replayed commands that threw`);
    }
  }

  /**
   * Repeats the keyed writes so far, waits for their timers and effects, and checks the replica of each node.
   * @returns The IDs of the acknowledged writes.
   */
  async #audit(): Promise<readonly number[]> {
    const cluster = this.#cluster;
    const product = this.#product;
    const all = [...cluster.results.keys()];
    const keyCount = PRODUCTS_WITH_KEYS.includes(product) ? await cluster.repeatKeyed() : 0;
    this.#total.keys = keyCount;
    for (const [id, member] of cluster.serving) {
      await retry(async () => checkAudit(`node ${id}`, await member.call<Audit>('audit'), all, this.#activation));
    }
    const counts = [`${keyCount} keys repeated`];
    if (product !== 'sqlite') {
      counts.push(`${withTimer(all).length} timers or leases`);
    }
    if (PRODUCTS_WITH_COMMANDS.includes(product)) {
      const attempts = readFileSync(cluster.effectsFile, 'utf8').trim().split('\n');
      counts.push(`${checkEffects(attempts, all)} effects repeated`);
      counts.push(`${throwing(all).length} commands that threw`);
    }
    console.log(`${product}: ${counts.join(', ')}`);
    return all;
  }

  /** Runs a step, and checks the states. Only a step that kills or corrupts a node may make writes fail. */
  async #step<Result>(name: string, run: () => Promise<Result>, mayFailWrites = false): Promise<Result> {
    const startMs = performance.now();
    const result = await run().catch((cause) => Promise.reject(new Error(`the step "${name}" failed`, { cause })));
    await this.#cluster.check();
    await this.#checkLocks();
    const { acknowledged, failed, gapMs } = this.#cluster.takeTally();
    const total = this.#total;
    total.acknowledged += acknowledged;
    total.failed += failed.length;
    total.gapMs = Math.max(total.gapMs, gapMs);
    const seconds = Math.round((performance.now() - startMs) / 1000);
    console.log(
      `${this.#product}, ${name}: ${seconds} s, ${acknowledged} acknowledged, ${failed.length} failed, longest gap ${Math.round(gapMs)} ms`,
    );
    assert.ok(mayFailWrites || failed.length === 0, `writes failed in the step "${name}": ${failed.join('; ')}`);
    for (const { id, member } of this.#cluster.history) {
      const output = member.stdout.slice(this.#excused.get(member)) + member.stderr;
      assert.equal(ALARM.exec(output)?.[0], undefined, `node ${id} raised an alarm in the step "${name}"`);
    }
    return result;
  }

  async #holdLocks(): Promise<void> {
    this.#lockHolders = this.#product === 'coordination' ? await this.#cluster.holdLocks() : null;
  }

  async #releaseLocks(): Promise<void> {
    if (this.#lockHolders !== null) {
      const turns = await this.#lockHolders.call('release');
      console.log(`${this.#product}: no lock was lost, and one changed holder ${turns} times`);
      await this.#lockHolders.kill();
      this.#lockHolders = null;
    }
  }

  /** The process of the clients exits if it loses a lock, so it remains to check that they still take turns. */
  async #checkLocks(): Promise<void> {
    const holders = this.#lockHolders;
    if (holders !== null) {
      const before = await holders.call<number>('turns');
      await retry(async () => assert.ok((await holders.call<number>('turns')) > before, 'the lock is not passed on'));
    }
  }

  /** Fences a node of the previous release. It must stay fenced on the current one, until its state is replaced. */
  async #upgradeFenced(id: number): Promise<void> {
    const cluster = this.#cluster;
    const whenFenced = (member: Member): Promise<void> =>
      retry(async () => assert.match((await member.status()).reasons, /DIVERGED/));
    cluster.serving.delete(id);
    await cluster.member(id).call('diverge');
    await whenFenced(cluster.member(id));
    await cluster.stop(id);
    const member = cluster.launch(id, 'current');
    await member.whenPrinted(/^started$/m);
    await whenFenced(member);
    // Further writes and comparisons do not lift the fence.
    await cluster.check();
    assert.match((await member.status()).reasons, /DIVERGED/);
    // A node that is receiving the leader's snapshot refuses the call.
    await retry(async () => assert.doesNotMatch((await member.status()).reasons, /CATCHING_UP|NO_LEADER/));
    await member.call('replaceState', (await cluster.member(2).status()).nodeId);
    await retry(async () => assert.ok((await member.status()).isReady, `node ${id} is not ready`));
    cluster.serving.set(id, member);
    await this.#excuseDivergence(id);
  }

  /**
   * Node 1 runs the current release, node 3 the previous one, and node 2 that of `leader`. Killing the only node of the
   * other release leaves it no leadership, not even of a group.
   */
  async #tryMixed(leader: Release): Promise<void> {
    const cluster = this.#cluster;
    const [victim, other] = leader === 'previous' ? ([1, 'current'] as const) : ([3, 'previous'] as const);
    const kill = async (): Promise<void> => {
      await cluster.makeLeader(victim);
      await cluster.stop(victim, 'SIGKILL');
      await cluster.check();
      await cluster.start(victim, other);
    };
    await this.#step(`kill -9 the ${other} leader`, kill, true);
    const step = (name: string, run: () => Promise<unknown>, mayFailWrites = false): Promise<unknown> =>
      this.#step(`${name} (${leader} leader)`, run, mayFailWrites);
    await step('large write on an old node', () => cluster.member(3).call('writeLarge'));
    await step('large write on a new node', () => cluster.member(1).call('writeLarge'));
    await this.#exceedBudget();
    await step(`join of the ${other} release`, () => this.#join(other));
    const id = this.#lastId;
    await step('divergence and removal of that node', () => this.#diverge(id, other), true);
    assert.equal((await cluster.member(victim).status()).isLeader, false, `the ${other} release has taken over`);
    if (PRODUCTS_WITH_COMMANDS.includes(this.#product)) {
      for (const watched of [1, 3]) {
        assert.ok(Array.isArray(await cluster.member(1).call('watch', cluster.addressOf(watched))));
      }
    }
  }

  /** Makes the `count`th write to a group that the load does not use. Every host must then have all those writes. */
  async #useNewGroup(step: string, count: number): Promise<void> {
    const write = async (): Promise<void> => {
      await this.#cluster.member(1).call('writeToNewGroup', count);
      const expected = Array.from({ length: count }, (_, position) => position + 1);
      for (const member of this.#cluster.serving.values()) {
        assert.deepEqual(await member.call('listNewGroup'), expected);
      }
    };
    if (this.#product === 'groups') {
      await this.#step(step, write);
    }
  }

  async #restoreMixedBackup(): Promise<void> {
    const restore = await this.#backUp('mixed');
    await restore('previous');
  }

  async #restoreNewBackup(): Promise<void> {
    const restore = await this.#backUp('after');
    await restore('current');
    await restore('previous', { isRefused: PRODUCTS_WITH_VERSIONED_BACKUPS.includes(this.#product) });
  }

  async #join(release: Release): Promise<number> {
    const cluster = this.#cluster;
    this.#lastId += 1;
    const id = this.#lastId;
    // Like etcd, zlayer-etcd refuses a new member until the others have been connected for five seconds.
    await retry(() => cluster.member(2).call('announce', cluster.addressOf(id)));
    await cluster.start(id, release);
    return id;
  }

  async #remove(id: number): Promise<void> {
    const cluster = this.#cluster;
    cluster.serving.delete(id);
    await cluster.check();
    await retry(() => cluster.member(2).call('remove', id));
    await cluster.stop(id, 'SIGKILL');
  }

  /** Makes a node's state differ. That must be noticed and corrected as the guide describes. Then removes the node. */
  async #diverge(id: number, release: Release): Promise<void> {
    const cluster = this.#cluster;
    cluster.serving.delete(id);
    if (this.#product === 'sqlite') {
      await cluster.stop(id);
      const file = new DatabaseSync(join(cluster.directoryOf(id), 'db'));
      file.exec('UPDATE write SET id = 0');
      file.close();
      assert.match((await cluster.start(id, release)).output, ALARM);
    } else {
      await this.#divergeAndReplace(id);
    }
    await cluster.check();
    await this.#remove(id);
    await this.#excuseDivergence(id);
  }

  /** The others may have warned of a split, if too few had a checksum at that position. None may have been fenced. */
  async #excuseDivergence(id: number): Promise<void> {
    const cluster = this.#cluster;
    for (const member of cluster.serving.values()) {
      await retry(async () => assert.doesNotMatch((await member.status()).reasons, ALARM));
    }
    for (const each of cluster.history) {
      const output = each.member.stdout.slice(this.#excused.get(each.member)) + each.member.stderr;
      assert.ok(each.id === id || !/STATE_(DIVERGED|REPAIRED)(?! is over)/.test(output), `node ${each.id} was fenced`);
      this.#excused.set(each.member, each.member.stdout.length);
    }
  }

  async #divergeAndReplace(id: number): Promise<void> {
    const cluster = this.#cluster;
    await cluster.member(id).call('diverge');
    await retry(() => assert.match(cluster.member(id).output, ALARM));
    if (this.#product === 'groups') {
      // The removal of the host replaces its replicas.
      return;
    }
    const member = cluster.member(id);
    await retry(async () => member.call('replaceState', (await cluster.member(1).status()).nodeId));
    await retry(() => member.call('list'));
    cluster.serving.set(id, member);
  }

  /** Makes a backup, and returns a function that restores it as a cluster of one node and checks that. */
  async #backUp(name: string): Promise<(release: Release, expected?: { isRefused: boolean }) => Promise<void>> {
    const cluster = this.#cluster;
    const restoreFrom = join(cluster.folder, `backup-${name}`);
    const asOfMs = Date.now();
    await cluster.member(1).call('list');
    await cluster.member(1).call('backUp', restoreFrom);
    return async (release, expected) => {
      this.#lastId += 1;
      const address = cluster.addressOf(this.#lastId);
      // The timers of a backup fire again, and their effects get new keys.
      const settings = { id: 1, peers: [address], join: false, restoreFrom, effectsFile: `${restoreFrom}-effects` };
      const member = cluster.launch(this.#lastId, release, settings);
      if (expected?.isRefused === true) {
        return await expectRefusal(member);
      }
      await member.whenPrinted(/^started$/m);
      cluster.ledger.check(`the backup from ${name}`, await member.call('list'), asOfMs);
      await member.kill();
    };
  }
}
