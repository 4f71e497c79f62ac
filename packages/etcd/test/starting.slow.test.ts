import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import { connect } from 'node:http2';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { OWN_PROGRAM } from './support/cluster.ts';
import { quickDirectory } from './support/quick-directory.ts';

const AS_PROCESS_1 = ['--map-root-user', '--kill-child', '--pid'];
const skip = spawnSync('unshare', [...AS_PROCESS_1, 'true']).status !== 0 && 'unshare cannot create a PID namespace';

async function startWithoutPeer(t: TestContext, wrapper: readonly string[] = []) {
  const [client = '', metrics, own, absent] = (await freeAddresses(4)).map((address) => `http://${address}`);
  const directory = quickDirectory();
  const flags = [`--data-dir=${directory}`, `--initial-cluster=default=${own},absent=${absent}`];
  const ports = [`--listen-client-urls=${client}`, `--listen-metrics-urls=${metrics}`];
  const member = new NodeProcess(t, [...flags, ...ports], { command: [...wrapper, ...OWN_PROGRAM] });
  t.after(() => rmSync(directory, { recursive: true }));
  await member.whenPrinted(/has not responded yet/);
  return { member, client, metrics };
}

test('a member that waits for its peers is live but not ready, and disconnects gRPC and JSON clients', async (t) => {
  const { client, metrics } = await startWithoutPeer(t);
  for (const url of [client, metrics]) {
    const responses = await Promise.all(['livez', 'readyz', 'health'].map((path) => fetch(`${url}/${path}`)));
    assert.deepEqual(
      responses.map(({ status }) => status),
      [200, 503, 503],
    );
  }
  const isAccepted = await new Promise((resolve) => {
    const refuse = (): void => resolve(false);
    connect(client)
      .on('remoteSettings', () => resolve(true))
      .on('error', refuse)
      .on('close', refuse);
  });
  assert.equal(isAccepted, false);
  for (const path of ['v3/lease/keepalive', 'v3beta/kv/range']) {
    await assert.rejects(fetch(`${client}/${path}`, { method: 'POST', body: '{}' }), { message: 'fetch failed' });
  }
});

test('SIGTERM ends a member that waits for its peers as process 1', { skip }, async (t) => {
  const { member } = await startWithoutPeer(t, ['unshare', ...AS_PROCESS_1]);
  const { pid } = member.child;
  process.kill(Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'), 10), 'SIGTERM');
  assert.deepEqual(await member.exit, [143, null]);
});
