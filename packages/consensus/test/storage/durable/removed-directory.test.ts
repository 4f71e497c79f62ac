import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import type { TestContext } from 'node:test';
import { test } from 'node:test';
import { freeAddresses } from '../../../../../tools/shared/free-addresses.ts';
import { diskStateMachine } from '../../../../coordination/src/index.ts';
import { startNode } from '../../../src/index.ts';
import { temporaryDirectory } from './run-log-process.ts';

const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

const CHANGES = {
  'its directory is removed': 'rm -r data',
  'its directory is replaced by a copy': 'cp -a data copy && mv data old && mv copy data',
  'its log files are removed': 'rm data/log/*',
  'its log directory is replaced by a copy': 'cp -a data/log copy && mv data/log old && mv copy data/log',
  'its lock is removed': 'rm data/lock.*',
  'the directory of its state is removed': 'rm -r state',
};

async function start(t: TestContext, root: string) {
  const [address = ''] = await freeAddresses(1);
  const stateMachine = diskStateMachine({ directory: `${root}/state` });
  // The check must not depend on the check for free space.
  const config = { minFreeDiskBytes: 0 };
  const directory = `${root}/data`;
  const node = await startNode({ id: 1, address, peers: [address], directory, stateMachine, config, logger });
  t.after(async () => {
    await node.shutdown();
    process.exitCode = undefined;
  });
  return node;
}

for (const [name, command] of Object.entries(CHANGES)) {
  test(`a node stops when ${name}`, { timeout: 30_000 }, async (t) => {
    const root = temporaryDirectory(t);
    const node = await start(t, root);
    const put = { type: 'put', key: Buffer.from('a'), value: Buffer.from('1') } as const;
    await node.propose(put);
    execFileSync('sh', ['-c', command], { cwd: root });
    await once(node.raft.shutdownSignal, 'abort');
    await assert.rejects(node.propose(put), { code: 'FATAL', message: /was removed or replaced while in use/ });
    await node.shutdown();
  });
}
