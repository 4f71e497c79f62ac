import assert from 'node:assert/strict';
import cluster from 'node:cluster';
import { once } from 'node:events';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../../../test/support/free-addresses.ts';
import { SOURCE_FLAGS } from '../../../../../test/support/source-flags.ts';
import type { CommonNodeOptions } from '../../../src/index.ts';
import { temporaryDirectory } from '../storage/durable/run-log-process.ts';

const exec = fileURLToPath(new URL('../../support/cluster-worker-node.ts', import.meta.url));
cluster.setupPrimary({ exec, execArgv: [...SOURCE_FLAGS] });

/** `result` is the counter after the worker's increment, or the error that prevented it. */
function startWorker(t: TestContext, options: Partial<CommonNodeOptions>) {
  const worker = cluster.fork({ NODE_START: JSON.stringify(options) });
  t.after(() => worker.process.kill('SIGKILL'));
  return { process: worker.process, result: once(worker, 'message').then(([message]) => String(message)) };
}

test('cluster workers share neither the directory nor the ports, and a waiting worker takes all of them over', async (t) => {
  const [address = '', operationsAddress = '', other = ''] = await freeAddresses(3);
  const options = { address, operationsAddress, directory: temporaryDirectory(t) };
  const first = startWorker(t, options);
  assert.equal(await first.result, '1');

  const waiting = startWorker(t, { ...options, lockTimeoutMs: 60_000 });
  assert.match(await startWorker(t, { address: other, directory: options.directory }).result, /is in use/);
  assert.match(await startWorker(t, { address, directory: null }).result, /EADDRINUSE/);
  assert.match(await startWorker(t, { address: other, operationsAddress, directory: null }).result, /EADDRINUSE/);

  first.process.kill('SIGINT');
  assert.equal(await waiting.result, '2');
  waiting.process.kill('SIGKILL');
  await once(waiting.process, 'exit');
});
