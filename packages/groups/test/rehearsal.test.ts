import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { isDevelopment } from 'zlayer-consensus/toolkit';
import { startHost } from 'zlayer-groups';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { SILENT_LOGGER } from '../../consensus/src/base/telemetry/logging.ts';
import { TestHosts } from './support/test-hosts.ts';

function countedApp() {
  const runs = { count: 0 };
  const { command, define } = appBuilder(() => ({ count: 0 }));
  const add = command({
    run(state) {
      runs.count += 1;
      state.count += 1;
    },
  });
  return { runs, app: define({ commands: { add } }) };
}

for (const [NODE_ENV, runCount] of Object.entries({ development: 3, production: 1 })) {
  test(`on loopback in ${NODE_ENV}, a node and a host run a first call ${runCount} times`, async (t) => {
    const { env } = process;
    t.after(() => Object.assign(process, { env }));
    process.env = { ...env, NODE_ENV };
    const [ofNode, ofHost] = [countedApp(), countedApp()];
    const [first = '', second = ''] = await freeAddresses(2);
    const sole = (address: string) => ({ id: 1, address, peers: [address], logger: SILENT_LOGGER });
    const directory = mkdtempSync(join(tmpdir(), 'rehearsal-'));
    t.after(() => rmSync(directory, { recursive: true }));
    await using node = await startNode({ ...sole(first), directory: null, app: ofNode.app });
    await using host = await startHost({ ...sole(second), directory, replicationFactor: 1, kinds: { a: ofHost.app } });
    await Promise.all([node.commands.add(), host.group('a', 'key').commands.add()]);
    assert.deepEqual([ofNode.runs.count, ofHost.runs.count], [runCount, runCount]);
  });
}

test('nothing is rehearsed off loopback', async () => {
  assert.equal(isDevelopment('10.0.0.1:9000'), false);
  const { runs, app } = countedApp();
  const hosts = await TestHosts.start({ kinds: { a: app } });
  await hosts.run(hosts.host(1).group('a', 'key').commands.add());
  await hosts.until(() => runs.count >= 3, 'all replicas');
  assert.equal(runs.count, 3);
});
