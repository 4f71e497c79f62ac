import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from './free-addresses.ts';
import { NodeProcess } from './node-process.ts';
import { temporaryDirectory } from './temporary-directory.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));

export interface ExampleNode {
  readonly id: number;
  /** The `host:port` for its peers and clients. */
  readonly address: string;
  /** The URL of the example's own HTTP server, if it has one. */
  readonly url: string;
  /** Resolves with the next line of its standard output. */
  nextLine(): Promise<string>;
  /** Sends SIGKILL. */
  kill(): Promise<unknown>;
}

/** `file` is relative to the repository root. The processes and their data are removed after the test. */
export async function startExample(t: TestContext, file: string, count = 3): Promise<readonly ExampleNode[]> {
  const ids = Array.from({ length: count }, (_, index) => index + 1);
  const directory = temporaryDirectory();
  const addresses = await freeAddresses(2 * count);
  const peers = addresses.slice(count);
  const nodes = ids.map((id) => {
    const address = addresses[id - 1] ?? '';
    const env = { PEERS: peers.join(), PORT: address.split(':')[1], DATA: directory };
    const child = new NodeProcess(t, [file, String(id)], { cwd: ROOT, env });
    return {
      id,
      address: peers[id - 1] ?? '',
      url: `http://${address}`,
      nextLine: () => child.nextLine(),
      kill: () => child.kill(),
    };
  });
  return nodes;
}
