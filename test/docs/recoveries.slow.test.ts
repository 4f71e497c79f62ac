/** Brings a ledger on declared tables into each situation of the runbooks for disasters, and follows their steps out of it. */
import assert from 'node:assert/strict';
import { cpSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { type TestContext, test } from 'node:test';
import { LmdbStateMachine } from 'zlayer-consensus-lmdb';
import { addEmptyNodes, configure, forNode, replaceNode, startCluster } from './procedures.ts';
import { blocksOf, poll, Site } from './site.ts';

const [BACK_UP = ''] = blocksOf('backups', 'Backing up');
const [RESTORE = '', ADD_OTHERS = ''] = blocksOf('backups', 'Restoring');
const [COPY_DIRECTORY = ''] = blocksOf('backups', 'Backing up without a quorum').join().split('\n');
const [REPLACE_STATE = ''] = blocksOf('state-divergence', 'Replacing a state');
const VIA_FIRST = '--url 10.0.0.1:9000 --token-file token';

/** The pages expect a terminal, at which the operator confirms a recovery. */
const confirmed = (script: string): string => `${script.trim()} --yes`;

async function runningSite(t: TestContext, ids: readonly number[] = [1, 2, 3]): Promise<Site> {
  const site = await Site.create(t);
  await startCluster(site, ids);
  await site.write();
  return site;
}

/** Returns machines with their own addresses and token, which are to get the writes `expected`. */
async function otherSite(t: TestContext, ids: readonly number[], expected: readonly string[]): Promise<Site> {
  const site = await Site.create(t);
  await configure(site, ids);
  site.expected = expected;
  return site;
}

/** Checks the rows and the index, retries keys and writes, and checks again. */
async function assertWorks(site: Site): Promise<void> {
  await site.verify();
  await site.write();
  await site.verify();
}

async function copyDirectories(site: Site, ids: readonly number[]): Promise<void> {
  for (const id of ids) {
    await site.run(`cp -a /var/lib/app /copies/node-${id}`, id);
  }
}

/** Runs a `compare` command, and returns the node that it names. */
async function nodeToRecover(site: Site, compare: string): Promise<number> {
  const output = await site.run(compare);
  return Number(/^Recover node (\d)/m.exec(output)?.[1] ?? assert.fail(output));
}

/** Backs up node 1, and starts the backup as node 1 of a staging cluster with these machines. */
async function copyToStaging(t: TestContext, production: Site, ids: readonly number[]): Promise<Site> {
  await production.run(BACK_UP);
  const staging = await otherSite(t, ids, production.expected);
  cpSync(production.path('backups'), staging.path('backups'), { recursive: true });
  staging.extraOptions = "config: { clusterName: 'staging' }";
  await staging.run(blocksOf('backups', 'Copying production to staging').join());
  await staging.start(1);
  return staging;
}

/** Copies the directory of the stopped node 3, and recovers the copy on another machine. Returns that, and the plan. */
async function recoverElsewhere(t: TestContext, site: Site): Promise<{ copy: Site; plan: string }> {
  const copy = await otherSite(t, [3], site.expected);
  const [, recover = ''] = blocksOf('state-divergence', 'Looking at a fenced state');
  const atOwnAddress = confirmed(recover.replace('127.0.0.1:9100', copy.addressOf(3)));
  const plan = await site.run(`${COPY_DIRECTORY}\n${atOwnAddress}\nmv "$copy" ${copy.path('machine-3/app')}`, 3);
  await copy.start(3);
  return { copy, plan };
}

/** Nodes 1 and 2 run a bad release, so the correct node 3 is fenced. */
async function siteWithWrongMajority(t: TestContext): Promise<Site> {
  const site = await Site.create(t);
  site.badIds.add(1).add(2);
  site.extraOptions = 'config: { maxInSnapshotLogToKeep: 0 }';
  await startCluster(site, [1, 2, 3]);
  await site.write([1, 2]);
  await site.untilReports(3, /^STATE_DIVERGED/);
  site.badIds.clear();
  return site;
}

/** Changes the name in the stored rows of an account, in the state of a stopped node. */
function damageAccount(site: Site, id: number, name: string): void {
  const [file = ''] = globSync(site.path(`machine-${id}/app/state/state-*/data.mdb`));
  const encoded = String.fromCharCode(0xa0 + name.length) + name;
  const content = readFileSync(file, 'latin1');
  assert.ok(content.includes(encoded));
  writeFileSync(file, content.replaceAll(encoded, encoded.toUpperCase()), 'latin1');
}

/** Starts a node whose state is damaged, and reads from it until it stops. */
async function expectCorruption(site: Site, id: number): Promise<void> {
  const node = site.launch(id);
  const reading = new AbortController();
  const options = { consistency: 'stale', signal: reading.signal } as const;
  const read = site.call(id, ({ queries }) => queries.statement(undefined, options)).catch(() => null);
  await node.whenPrinted(/is corrupt/);
  reading.abort();
  await read;
  await site.stop([id]);
  await assert.rejects(site.run('zlayer-consensus verify /var/lib/app', id), { code: 2 });
}

test('a copy for staging has the data, and holds its effects until they are resumed', async (t) => {
  const production = await runningSite(t);
  await production.call(1, ({ commands }) => commands.remind('ada'));
  const staging = await copyToStaging(t, production, [1, 2, 3]);
  for (const id of [1, 2, 3]) {
    mkdirSync(staging.path(`machine-${id}/outbox`));
  }
  await Promise.all([staging.start(2), staging.start(3)]);
  await staging.run(ADD_OTHERS);
  await assertWorks(staging);
  await staging.untilReports(1, /^EFFECTS_HELD/);
  const sent = () => globSync(staging.path('machine-*/outbox/sent')).map((file) => readFileSync(file, 'utf8'));
  assert.deepEqual(sent(), []);
  await staging.run(`zlayer-consensus effects resume ${VIA_FIRST}`);
  await poll(() => sent().includes('ada\n'));
  await assertWorks(production);
});

test('recovers from quorum loss with the survivor that has the last writes', async (t) => {
  const site = await runningSite(t, [1, 2, 3, 4]);
  await site.stop([2]);
  await site.write();
  await Promise.all([site.loseMachine(1), site.loseMachine(4), site.stop([3], 'SIGKILL')]);

  const [compare = '', recover = ''] = blocksOf('disaster-recovery', 'Recovering from quorum loss');
  await copyDirectories(site, [2, 3]);
  assert.equal(await nodeToRecover(site, compare), 3);
  await site.run(confirmed(recover), 3);
  await site.start(3);
  await site.verify();
  site.moveDataAway(2);
  await addEmptyNodes(site, [1, 2], 3);
  await assertWorks(site);
});

test('keeps either of two clusters, after a restore beside running nodes', async (t) => {
  const site = await runningSite(t);
  await site.run(BACK_UP);
  const saved = site.expected;
  const restoreFirstOnly = async (): Promise<void> => {
    await site.write();
    await site.stop([1]);
    site.moveDataAway(1);
    await site.run(RESTORE);
    await site.launch(1).whenPrinted(/IDENTITY/);
    await site.stop([1]);
  };
  await restoreFirstOnly();
  site.moveDataAway(1);
  await replaceNode(site, 1, 2);
  await site.verify();

  await restoreFirstOnly();
  await site.stop([2, 3]);
  site.expected = saved;
  await site.start(1);
  site.moveDataAway(2);
  site.moveDataAway(3);
  await addEmptyNodes(site, [2, 3], 1);
  await assertWorks(site);
});

test('skips a request that stops every node, and loses nothing else', async (t) => {
  const ids = [1, 2, 3];
  const site = await runningSite(t);
  const untilFailure = async (): Promise<string> => {
    const [, index = ''] = await Promise.any(
      ids.map((id) => site.processOf(id).whenPrinted(/failed at entry \d+:(\d+)/)),
    );
    return index;
  };
  const caller = new AbortController();
  const options = { idempotencyKey: 'settlement', signal: caller.signal };
  const call = assert.rejects(site.call(1, ({ commands }) => commands.settle('missing.csv', options)));
  const index = await untilFailure();
  caller.abort();
  await call;
  await site.stop(ids);
  for (const id of ids) {
    site.launch(id);
  }
  assert.equal(await untilFailure(), index);
  await site.stop(ids);

  const [compare = '', skip = ''] = blocksOf('disaster-recovery', 'A request that stops every node');
  await copyDirectories(site, ids);
  const best = await nodeToRecover(site, compare);
  await site.run(confirmed(forNode(skip, best, best).replace('5127', index)), best);
  await site.start(best);
  await site.verify();
  const others = ids.filter((id) => id !== best);
  for (const id of others) {
    site.moveDataAway(id);
  }
  await addEmptyNodes(site, others, best);
  await assertWorks(site);
});

test('replaces a node whose state is damaged', async (t) => {
  const site = await runningSite(t);
  await site.verify();
  await site.stop([3]);
  damageAccount(site, 3, 'user-1');
  await expectCorruption(site, 3);
  await site.write();
  site.moveDataAway(3);
  await replaceNode(site, 3, 1);
  await assertWorks(site);
});

test('restores the only member after damage, and reads the newer rows from its directory', async (t) => {
  const site = await runningSite(t, [1]);
  await site.run(BACK_UP);
  const saved = site.expected;
  await site.write();
  await site.stop([1]);
  damageAccount(site, 1, 'user-1');
  await expectCorruption(site, 1);

  const damaged = new LmdbStateMachine({ directory: site.path('machine-1/app/state'), apply: () => null });
  await damaged.open();
  const newer = damaged.read((rows) => rows.table('accounts').get('user-2'));
  await damaged.close();
  assert.deepEqual(newer, { name: 'user-2', balance: 400n });

  site.moveDataAway(1);
  await site.run(RESTORE);
  site.expected = saved;
  await site.start(1);
  await assertWorks(site);
});

test('accepts a loss of entries, and keeps the rows that the node has stored for them', async (t) => {
  const site = await runningSite(t);
  await site.verify();
  await site.stop([3]);
  const [segment = ''] = globSync(site.path('machine-2/app/log/*.log')).sort();
  const olderLog = readFileSync(segment);
  await site.write();
  await site.checkData(2);
  await site.loseMachine(1);
  await site.stop([2]);
  writeFileSync(segment, olderLog);
  await Promise.all([site.start(2), site.start(3)]);
  await site.untilReports(2, /^LOG_INCOMPLETE/);

  await site.run(blocksOf('disaster-recovery', 'Accepting a loss').join());
  await replaceNode(site, 1, 2);
  await assertWorks(site);
});

test('finds the writes that only a node with a diverged log has, and applies them again', async (t) => {
  const site = await runningSite(t);
  await site.verify();
  const common = site.expected;
  await Promise.all([1, 2].map((id) => site.snapshotVolume(id, site.path(`copies/volume-${id}`))));
  await site.write([3]);
  await site.verify();
  const missing = site.expected;
  await site.stop([1, 2], 'SIGKILL');
  await site.stop([3]);
  for (const id of [1, 2]) {
    await site.run(`rm -r /var/lib/app && cp -a /copies/volume-${id} /var/lib/app`, id);
  }
  await Promise.all([site.start(1), site.start(2)]);
  site.expected = common;
  await site.write();
  await site.start(3);
  await site.untilReports(3, /^LOG_DIVERGED/);

  await site.stop([3]);
  const { copy } = await recoverElsewhere(t, site);
  copy.expected = missing;
  await copy.verify();
  const staging = await copyToStaging(t, site, [1]);
  await staging.verify();
  const accountsOf = async (of: Site, id: number): Promise<Set<string>> => {
    const lines = await of.run(forNode(`zlayer-consensus rows accounts ${VIA_FIRST}`, id, id));
    return new Set(
      lines
        .trim()
        .split('\n')
        .map((line) => JSON.parse(line).name),
    );
  };
  const lost = [...(await accountsOf(copy, 3)).difference(await accountsOf(staging, 1))];
  assert.deepEqual(lost, missing.slice(-1));
  await site.run(`zlayer-consensus call deposit '"${lost}"' --idempotency-key ${lost} ${VIA_FIRST}`);
  site.expected = [...site.expected, ...lost];
  site.moveDataAway(3);
  await replaceNode(site, 3, 1);
  await assertWorks(site);
});

test('makes an independent cluster from snapshots of the volumes', async (t) => {
  const ids = [1, 2, 3];
  const original = await runningSite(t);
  const drill = await otherSite(t, ids, original.expected);
  await Promise.all(ids.map((id) => original.snapshotVolume(id, drill.path(`machine-${id}/app`))));
  await original.write();

  const [compare = '', recover = ''] = blocksOf('disaster-recovery', 'Recovering from quorum loss');
  await copyDirectories(drill, ids);
  const best = await nodeToRecover(drill, `${compare.trim()} /copies/node-1`);
  const [, execute = ''] = recover.split('\n');
  await drill.run(confirmed(forNode(`${execute} --address 10.0.0.3:9000`, best, best)), best);
  await drill.start(best);
  const others = ids.filter((id) => id !== best);
  for (const id of others) {
    drill.moveDataAway(id);
  }
  await addEmptyNodes(drill, others, best);
  await assertWorks(drill);
  await assertWorks(original);
});

test('queries a copy of a fenced state, and gives that state to the other nodes', async (t) => {
  const site = await siteWithWrongMajority(t);
  await site.stop([3]);
  const { copy, plan } = await recoverElsewhere(t, site);
  assert.match(plan, /the state of node 3 was fenced/);
  await copy.verify();
  await site.start(3);

  for (const id of [1, 2]) {
    await site.stop([id]);
    await site.start(id);
  }
  const [, replaced = ''] = /saved as (\S+)/.exec(await site.run(REPLACE_STATE)) ?? [];
  await assertWorks(site);
  const backup = resolve(site.path('machine-1'), replaced);
  assert.match(await site.run(`zlayer-consensus rows accounts --backup ${backup}`), /"399"/);
});

test('accepts the state of a fenced leader that cannot hand over', async (t) => {
  const site = await siteWithWrongMajority(t);
  await site.stop([2]);
  await site.write([1, 1]);
  const { appliedIndex } = await site.statusOf(1);
  await poll(async () => (await site.statusOf(3)).appliedIndex >= appliedIndex);
  await site.run('zlayer-consensus snapshot --url 10.0.0.3:9000 --token-file token');
  await site.loseMachine(1);
  await site.start(2);
  await poll(async () => (await site.statusOf(2)).leader?.id === 3);
  assert.ok((await site.statusOf(2)).appliedIndex < appliedIndex);

  await site.run(REPLACE_STATE.replace(' --to 1,2', '').replace('10.0.0.1', '10.0.0.3'));
  await replaceNode(site, 1, 3);
  await assertWorks(site);
});
