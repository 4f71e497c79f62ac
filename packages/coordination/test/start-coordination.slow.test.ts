import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { ConsensusClient } from 'zlayer-consensus/client';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { ConsensusNode } from '../../consensus/src/node/consensus-node.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { startCoordination } from '../src/start-coordination.ts';

const PROGRAM = fileURLToPath(new URL('./support/holder-process.ts', import.meta.url));

test('releases its lock and exits on SIGTERM', async (t) => {
  const addresses = await freeAddresses(3);
  const children = [1, 2, 3].map((id) => new NodeProcess(t, [PROGRAM, `${id}`, ...addresses]));
  const holders = new Map(children.map((child) => [child, child.nextMessage().then(() => child)]));
  const first = await Promise.any(holders.values());
  holders.delete(first);
  assert.deepEqual(await first.kill('SIGTERM'), [null, 'SIGTERM']);
  assert.notEqual(await Promise.any(holders.values()), first);
});

test("checks a client's request that arrives before the start has resolved", async (t) => {
  const [address = ''] = await freeAddresses(1);
  const client = new ConsensusClient({ endpoints: [address], timeoutMs: 60_000 });
  t.after(() => client.close());
  const { bootstrapIfNeeded } = ConsensusNode.prototype;
  const { mock } = t.mock.method(
    ConsensusNode.prototype,
    'bootstrapIfNeeded',
    async function (this: unknown, options: unknown) {
      await Reflect.apply(bootstrapIfNeeded, this, [options]);
      await assert.rejects(client.propose({ type: 'renew', leases: new Array(1) }), { code: 'INVALID_REQUEST' });
    },
  );
  const keys = await startCoordination({ id: 1, address, peers: [address], directory: null, logger: SILENT });
  await keys.shutdown();
  assert.equal(mock.callCount(), 1);
});
