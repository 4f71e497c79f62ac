/** Runs an example as three processes, as a reader would in three terminals. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../tools/shared/free-addresses.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const IDS = [1, 2, 3];

export interface ExampleNode {
  readonly id: number;
  /** The URL of the example's own HTTP server, if it has one. */
  readonly url: string;
  /** The lines of its standard output. */
  readonly lines: AsyncIterator<string>;
  /** Sends SIGKILL. */
  kill(): Promise<void>;
}

/** `file` is relative to the repository root. The processes and their data are removed after the test. */
export async function startExample(t: TestContext, file: string): Promise<readonly ExampleNode[]> {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-example-'));
  const addresses = await freeAddresses(2 * IDS.length);
  const peers = addresses.slice(IDS.length);
  const nodes = IDS.map((id) => {
    const address = addresses[id - 1] ?? '';
    const child = spawn(process.execPath, ['--conditions=zlayer-source', file, String(id)], {
      cwd: ROOT,
      env: { ...process.env, PEERS: peers.join(), PORT: address.split(':')[1], DATA: directory },
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    return { id, url: `http://${address}`, lines, kill: () => kill(child) };
  });
  t.after(async () => {
    await Promise.all(nodes.map((node) => node.kill()));
    await rm(directory, { recursive: true });
  });
  return nodes;
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) {
    return;
  }
  const ended = once(child, 'exit');
  child.kill('SIGKILL');
  await ended;
}
