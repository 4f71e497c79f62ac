import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';
import { blocksOf } from './site.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));

/** Sends itself SIGTERM during a request, and completes the request with a write after `delayMs` is over. */
const SERVICE = `
import { createServer } from 'node:http';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { createNode } from 'zlayer-consensus';

const address = process.env.ADDRESS;
const apply = (lines, line) => lines.push(line);
const server = createServer();
const listen = (service) => server.on('request', (request, response) => service(request, response, () => serve(response)));
const node = await createNode({ id: 1, address, peers: [address], directory: null, initialState: () => [], apply, listen, allowUnauthenticatedLoopback: true });
async function serve(response) {
  const wasReady = isReady();
  process.kill(process.pid, 'SIGTERM');
  while (isReady()) await setImmediate();
  // Timers with the same delay fire in order, so the shutdown is now waiting for this response.
  await setTimeout(1);
  response.end(JSON.stringify({ wasReady, isReady: isReady(), lines: await node.propose('late') }));
}
const isReady = handleSignals(node, server, 1);
await new Promise((resolve) => server.listen(Number(address.split(':')[1]), '127.0.0.1', resolve));
await node.ready;
while (!isReady()) await setImmediate();
console.log(server.address().port);
`;

test('the backup and the replacement in running.md have the commands of the runbooks, which other tests run', () => {
  const runbooks = ['backups', 'membership'].map((page) => readRepositoryFile(`docs/operations/${page}.md`)).join();
  const shown = ['Backing up and restoring', 'Replacing a lost machine'].flatMap((title) => blocksOf('running', title));
  const commands = shown.join('').trim().split('\n');
  assert.equal(commands.length, 2);
  assert.deepEqual(
    commands.filter((command) => !runbooks.includes(`${command}\n`)),
    [],
  );
});

test('each installation of the command line has the package that a recovery of declared tables needs', () => {
  const installations = readRepositoryFile('packages/cli/README.md').match(/^npm install .*/gm) ?? assert.fail();
  assert.deepEqual(
    installations.filter((command) => !command.includes('PATH/TO/zlayer-consensus-lmdb-')),
    [],
  );
});

describe('docs/reference/node.md', () => {
  test('shows a graceful shutdown that completes requests in flight', async (t) => {
    const blocks = findCodeBlocks(readRepositoryFile('docs/reference/node.md'));
    const drain = blocks.find(({ code }) => code.includes('function handleSignals'))?.code ?? '';
    const [address] = await freeAddresses(1);
    const child = new NodeProcess(t, ['--input-type=module-typescript', '--eval', drain + SERVICE], {
      cwd: ROOT,
      env: { ADDRESS: address },
    });
    const port = await child.nextLine();
    const answer = await fetch(`http://127.0.0.1:${Number(port)}/`);
    assert.deepEqual(await answer.json(), { wasReady: true, isReady: false, lines: 1 });
    assert.deepEqual(await child.exit, [null, 'SIGTERM']);
  });
});
