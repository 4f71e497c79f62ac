/** Starts and stops the deployment example as systemd does. */
import assert from 'node:assert/strict';
import { chmod, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { ConsensusClient } from '../../packages/consensus/src/features/client/index.ts';
import { freeAddresses } from '../../tools/shared/free-addresses.ts';
import { NodeProcess } from '../../tools/shared/node-process.ts';

const PROGRAM = new URL('../../examples/deploy/orders.ts', import.meta.url).pathname;

test('the program reads its identity from the environment, reports readiness, and exits on SIGTERM', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-deploy-'));
  for (const name of ['peer', 'operator', 'application', 'prometheus']) {
    await writeFile(join(directory, name), `the-secret-of-the-${name}\n`);
  }
  // Replaces systemd-notify, which needs a service manager.
  await writeFile(join(directory, 'systemd-notify'), '#!/bin/sh\necho "$@"\n');
  await chmod(join(directory, 'systemd-notify'), 0o755);
  const [address = '', operations = ''] = await freeAddresses(2);
  const env = {
    PATH: `${directory}:${process.env['PATH']}`,
    NOTIFY_SOCKET: 'none',
    NAME: 'orders-0',
    ADDRESS: address,
    PEERS: address,
    DATA: join(directory, 'data'),
    TOKENS: directory,
    OPERATIONS: operations,
  };
  const child = new NodeProcess(t, [PROGRAM], { env });
  t.after(() => rm(directory, { recursive: true }));
  assert.equal(await child.nextLine(), '--ready');
  assert.equal((await fetch(`http://${operations}/readyz`)).status, 200);
  const client = new ConsensusClient<string, number>({
    endpoints: [address],
    authToken: 'the-secret-of-the-application',
  });
  assert.equal(await client.propose('tea'), 1);
  assert.equal((await client.status()).nodeId, 1);
  await assert.rejects(client.removeMember(1), { code: 'PERMISSION_DENIED' });
  await client.close();
  assert.deepEqual(await child.kill('SIGTERM'), [null, 'SIGTERM']);
});
