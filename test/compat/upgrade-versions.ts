/**
 * Deploys the releases of `fixtures/upgrade-tables.mjs` while the releases of the library are mixed. Its idempotency keys
 * expire after a moment.
 */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { PROTOCOL_MAX, PROTOCOL_MIN } from 'zlayer-consensus/ports';
import { ALARM, Cluster, type Release, retry } from './upgrade-cluster.ts';
import type { Audit } from './upgrade-writes.ts';

const KEY_RETENTION_MS = 1000;

/** What the audit of declared tables says about the table of writes. */
interface Declared {
  /** The names of the indexes that are ready. */
  readonly indexes: readonly string[];
  /** The distinct values of the field that has a default from version 4 on. */
  readonly currencies: readonly (string | null)[];
}

export async function testRequestVersions(t: TestContext, projects: Readonly<Record<Release, string>>): Promise<void> {
  await t.test('tables in a new cluster', (inner) =>
    found(new Cluster(inner, 'tables', projects), ['current', 'previous', 'previous']),
  );
  await t.test('tables with new declarations', async (inner) => {
    const cluster = new Cluster(inner, 'tables', projects);
    await found(cluster, ['previous', 'current', 'current']);
    await addIndex(cluster);
    await letKeysExpire(cluster);
    await addDefault(cluster);
    const { acknowledged, failed, gapMs } = cluster.takeTally();
    console.log(`${inner.name}: ${acknowledged} acknowledged, longest gap ${Math.round(gapMs)} ms`);
    assert.deepEqual(failed, []);
  });
}

function useApp(cluster: Cluster, appVersion: number): void {
  cluster.app = { appVersion, keyRetentionMs: KEY_RETENTION_MS };
}

/** A node of the current release starts only when the highest version is active, whichever release leads. */
async function found(cluster: Cluster, releases: readonly Release[]): Promise<void> {
  useApp(cluster, 2);
  await cluster.form(releases);
  assert.equal(await cluster.member(releases.indexOf('current') + 1).call('requestVersion'), 2);
  await cluster.member(1).call('writeLarge');
  await expectVersion(cluster, 2, { indexes: ['code', 'bucket'], currencies: [null] });
  assert.deepEqual(cluster.versions, [PROTOCOL_MIN]);
}

/** A leader of the current release waits, because it cannot compare the declarations. One of the previous release does not. */
async function addIndex(cluster: Cluster): Promise<void> {
  useApp(cluster, 3);
  await cluster.replace(2, 'current');
  await cluster.makeLeader(2);
  await cluster.replace(1, 'previous');
  await cluster.replace(3, 'current');
  await cluster.member(2).whenPrinted(/VERSION_BLOCKED: .*because node 1 runs an earlier release of the library:/);
  await expectVersion(cluster, 2, { indexes: ['code', 'bucket'], currencies: [null] });
  await cluster.makeLeader(1);
  await expectVersion(cluster, 3, { indexes: ['code', 'value'], currencies: [null] });
}

/** Expired keys must stay, because the previous release would stop at the request that removes them. */
async function letKeysExpire(cluster: Cluster): Promise<void> {
  await cluster.makeLeader(2);
  cluster.sendsKeys = false;
  await cluster.check();
  const keyCount = await cluster.member(2).call<number>('keyCount');
  assert.ok(keyCount > 0);
  for (const endMs = Date.now() + 3 * KEY_RETENTION_MS; Date.now() < endMs;) {
    await cluster.check();
  }
  assert.equal(await cluster.member(2).call('keyCount'), keyCount);
}

/** One rolling restart ends the upgrade of the library, and deploys a default with an index on it. */
async function addDefault(cluster: Cluster): Promise<void> {
  useApp(cluster, 4);
  for (const id of [3, 2, 1]) {
    await cluster.replace(id, 'current');
  }
  await expectVersion(cluster, 4, { indexes: ['code', 'value', 'currency'], currencies: ['EUR'] });
  assert.deepEqual(cluster.versions, [PROTOCOL_MAX]);
  for (const member of cluster.serving.values()) {
    await retry(async () => assert.equal(await member.call('keyCount'), 0));
  }
}

async function expectVersion(cluster: Cluster, version: number, declared: Declared): Promise<void> {
  for (const member of cluster.serving.values()) {
    await retry(async () => assert.equal(await member.call('requestVersion'), version));
  }
  await cluster.check();
  for (const member of cluster.serving.values()) {
    const { misindexed, indexes, currencies } = await member.call<Audit & Declared>('audit');
    assert.deepEqual({ misindexed, indexes, currencies }, { misindexed: [], ...declared });
  }
  assert.equal(ALARM.exec(cluster.output)?.[0], undefined);
}
