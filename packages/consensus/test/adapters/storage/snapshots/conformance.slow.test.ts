import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { runSuite } from '../../../../../testing/src/conformance/conformance-suite.ts';
import type { Fixture } from '../../../../../testing/src/conformance/fixture.ts';
import { snapshotStoreSuite } from '../../../../../testing/src/conformance/snapshot-store/suite.ts';
import { FileSnapshotStore } from '../../../../src/adapters/storage/index.ts';
import type { SnapshotStore } from '../../../../src/base/ports/snapshot-store.ts';
import { SimulatedFixture } from './simulated-fixture.ts';

describe('FileSnapshotStore on the real file system', () => {
  runSuite(snapshotStoreSuite({ persistent: true, create: () => fixtureOnDisk({}) }), test);
});

describe('FileSnapshotStore with small blocks', () => {
  runSuite(snapshotStoreSuite({ persistent: true, create: () => fixtureOnDisk({ blockBytes: 3000 }) }), test);
});

for (const options of [{}, { blockBytes: 4096 }, { blockBytes: 30_000 }]) {
  describe(`FileSnapshotStore on a simulated disk ${JSON.stringify(options)}`, () => {
    const create = (): SimulatedFixture => new SimulatedFixture(options);
    const capabilities = ['crash', 'crash-points', 'faults', 'corruption'] as const;
    runSuite(snapshotStoreSuite({ persistent: true, create, capabilities }), test);
  });
}

async function fixtureOnDisk(options: { blockBytes?: number }): Promise<Fixture<SnapshotStore>> {
  const root = await mkdtemp(join(tmpdir(), 'zlayer-snapshots-'));
  return {
    make: () => new FileSnapshotStore({ directory: join(root, 'made', 'by', 'the-store'), ...options }),
    remove: () => rm(root, { recursive: true, force: true }),
  };
}
