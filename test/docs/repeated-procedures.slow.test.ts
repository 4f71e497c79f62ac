/**
 * Operators combine and repeat the procedures of docs/operations, here on declared tables. With `ALL_PROCEDURES=1`, each procedure also runs alone
 * after each history, which takes about 25 minutes.
 */
import { test } from 'node:test';
import { STATE_KINDS } from './ledger-app.ts';
import {
  acceptClockJump,
  addNode,
  compactEachNode,
  PROCEDURES,
  type Procedure,
  runBetweenWrites,
  startCluster,
} from './procedures.ts';
import { Site } from './site.ts';

async function growFromOneNode(site: Site): Promise<void> {
  await startCluster(site, [1]);
  await runBetweenWrites(site, () => addNode(site, 2));
  await runBetweenWrites(site, () => addNode(site, 3));
}

const SEQUENCES: Readonly<Record<string, readonly Procedure[]>> = {
  'membership.md': [PROCEDURES.replaceFirstNode, PROCEDURES.addAndRemoveNode, PROCEDURES.changeAllAddresses],
  'backups.md': [PROCEDURES.backUpAndRestore, PROCEDURES.recoverCopy],
};

for (const kind of STATE_KINDS) {
  for (const [page, procedures] of Object.entries(SEQUENCES)) {
    test(`a cluster that has grown from one node keeps its writes through the procedures of ${page}, done twice (${kind})`, async (t) => {
      const site = await Site.create(t, kind);
      await growFromOneNode(site);
      for (const procedure of procedures) {
        await runBetweenWrites(site, procedure);
        await runBetweenWrites(site, procedure);
      }
      await site.verify();
    });
  }
}

const repeated = Object.values(SEQUENCES).flat();
for (const [name, procedure] of Object.entries({ ...PROCEDURES, compactEachNode, acceptClockJump })) {
  if (!repeated.includes(procedure)) {
    test(`a cluster keeps its writes through ${name}`, async (t) => {
      const site = await Site.create(t);
      await startCluster(site, [1, 2, 3]);
      await runBetweenWrites(site, procedure);
      await site.verify();
    });
  }
}

test('a replacement creates no second cluster, even if its peers were never updated', async (t) => {
  const site = await Site.create(t);
  await growFromOneNode(site);
  site.peers.set(1, [1]);
  await runBetweenWrites(site, PROCEDURES.replaceFirstNode);
  await site.verify();
});

const HISTORIES: Readonly<Record<string, (site: Site, procedure: Procedure) => Promise<void>>> = {
  'a second time': async (site, procedure) => {
    await startCluster(site, [1, 2, 3]);
    await runBetweenWrites(site, procedure);
  },
  'after growth from one node': growFromOneNode,
  'after a restore': async (site) => {
    await startCluster(site, [1, 2, 3]);
    await runBetweenWrites(site, PROCEDURES.backUpAndRestore);
  },
};

for (const [history, prepare] of process.env['ALL_PROCEDURES'] === '1' ? Object.entries(HISTORIES) : []) {
  for (const [name, procedure] of Object.entries(PROCEDURES)) {
    test(`${name} ${history}`, async (t) => {
      const site = await Site.create(t);
      await prepare(site, procedure);
      await runBetweenWrites(site, procedure);
      await site.verify();
    });
  }
}
