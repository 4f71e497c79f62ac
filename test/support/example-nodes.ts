import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from './free-addresses.ts';
import { NodeProcess } from './node-process.ts';
import { temporaryDirectory } from './temporary-directory.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const IDS = [1, 2, 3];

export interface ExampleNode {
  readonly id: number;
  /** The URL of the example's own HTTP server, if it has one. */
  readonly url: string;
  /** Resolves with the next line of its standard output. */
  nextLine(): Promise<string>;
  /** Sends SIGKILL. */
  kill(): Promise<unknown>;
}

/** `file` is relative to the repository root. The processes and their data are removed after the test. */
export async function startExample(t: TestContext, file: string): Promise<readonly ExampleNode[]> {
  const directory = temporaryDirectory();
  const addresses = await freeAddresses(2 * IDS.length);
  const peers = addresses.slice(IDS.length);
  const nodes = IDS.map((id) => {
    const address = addresses[id - 1] ?? '';
    const env = { PEERS: peers.join(), PORT: address.split(':')[1], DATA: directory };
    const child = new NodeProcess(t, [file, String(id)], { cwd: ROOT, env });
    return { id, url: `http://${address}`, nextLine: () => child.nextLine(), kill: () => child.kill() };
  });
  return nodes;
}
