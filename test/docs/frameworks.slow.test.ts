import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../tools/shared/free-addresses.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));

/** Counts one visit for each message, and responds with the total. */
const WORKER = `
const { ADDRESS: address, DIRECTORY: directory } = process.env;
const logger = { debug() {}, info() {}, warn() {}, error() {} };
const authToken = 'the-token-of-this-test';
const client = startWorker({ id: 1, address, peers: [address], directory, authToken, logger });
process.on('message', async () => process.send(await client.propose('/home', { timeoutMs: 60_000 })));
`;

test('docs/guide/frameworks.md shows workers that share one node, and take it over', async (t) => {
  const blocks = findCodeBlocks(readRepositoryFile('docs/guide/frameworks.md'));
  const program = (blocks.find(({ code }) => code.includes('startWorker'))?.code ?? '') + WORKER;
  const [address] = await freeAddresses(1);
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-workers-'));
  const kills: (() => Promise<unknown>)[] = [];
  t.after(async () => {
    await Promise.all(kills.map((kill) => kill()));
    await rm(directory, { recursive: true });
  });
  const startWorker = () => {
    const flags = ['--conditions=zlayer-source', '--input-type=module-typescript', '--eval', program];
    const env = { ...process.env, ADDRESS: address, DIRECTORY: directory };
    const child = spawn(process.execPath, flags, { cwd: ROOT, env, stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
    const exited = once(child, 'exit');
    const kill = (): Promise<unknown> => {
      child.kill('SIGKILL');
      return exited;
    };
    kills.push(kill);
    const visit = async (): Promise<unknown> => {
      child.send('visit');
      return (await Promise.race([once(child, 'message'), exited.then(() => ['exited'])]))[0];
    };
    return { visit, kill };
  };

  const first = startWorker();
  assert.equal(await first.visit(), 1);
  const second = startWorker();
  assert.equal(await second.visit(), 2);
  await first.kill();
  assert.equal(await second.visit(), 3);
});
