/**
 * Measures which share of all data each of five real hosts stores, with three replicas: if the cluster has had five hosts
 * from the start, and if it has grown from three. Usage: `npm run bench:share -w zlayer-groups`.
 */

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { type Host, startHost } from '../../src/index.ts';
import { list } from '../support/kinds.ts';

type ListHost = Host<{ list: typeof list }>;

const GROUP_COUNT = 1000;
/** The sizes of the groups are distributed exponentially. */
const MEAN_BYTES = 100_000;
const CONCURRENT_WRITES = 8;
/** Longer than the pause of the mover between two passes. */
const QUIET_MS = 40_000;

const ERRORS_ONLY = { debug() {}, info() {}, warn() {}, error: (_: object, message: string) => console.error(message) };

/** Returns the number of bytes written. */
async function fill(host: ListHost): Promise<number> {
  const random = new SeededRandom(1);
  const sizes = Array.from({ length: GROUP_COUNT }, () => Math.ceil(-MEAN_BYTES * Math.log(1 - random.next())));
  const queue = sizes.entries();
  const work = async (): Promise<void> => {
    for (const [key, bytes] of queue) {
      await host.group('list', String(key)).propose('x'.repeat(bytes));
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_WRITES }, work));
  return sizes.reduce((sum, bytes) => sum + bytes);
}

/** Returns the time until the last change of the catalogue. */
async function whenSettled({ parts: { catalogue } }: ListHost): Promise<number> {
  const startedMs = performance.now();
  let last = { index: catalogue.state.index, atMs: startedMs };
  while (performance.now() < last.atMs + QUIET_MS || catalogue.state.moves.size > 0) {
    await sleep(100);
    const { index } = catalogue.state;
    last = index === last.index ? last : { index, atMs: performance.now() };
  }
  return last.atMs - startedMs;
}

async function report(title: string, hosts: readonly ListHost[], dataBytes: number): Promise<void> {
  const logs = hosts.map(({ parts }) => parts.log);
  const groups = logs.map((log) => [...log.groups()].map((group) => log.summary(group)?.bytes ?? 0));
  const shares = (values: readonly number[], total: number): string =>
    values.map((value) => (value / total).toFixed(2)).join(' ');
  const counts = groups.map(({ length }) => length);
  const stored = groups.map((sizes) => sizes.reduce((sum, bytes) => sum + bytes, 0));
  const onDisk = await Promise.all(logs.map((log) => log.usedBytes()));
  console.log(`${title}\n  groups  ${shares(counts, GROUP_COUNT)}`);
  console.log(`  data    ${shares(stored, dataBytes)}\n  disk    ${shares(onDisk, dataBytes)}`);
}

async function measure(founderCount: number): Promise<void> {
  const root = await mkdtemp(join(tmpdir(), 'zlayer-share-'));
  const addresses = await freeAddresses(5);
  const peers = addresses.slice(0, founderCount);
  const hosts: ListHost[] = [];
  const start = async (address: string): Promise<ListHost> => {
    const id = addresses.indexOf(address) + 1;
    const options = { id, address, peers, join: id > founderCount, directory: join(root, String(id)) };
    const config = { proposeTimeoutMs: 60_000 };
    const host = await startHost({ ...options, kinds: { list }, config, hibernateAfterMs: 500, logger: ERRORS_ONLY });
    hosts[id - 1] = host;
    return host;
  };
  try {
    const [first] = await Promise.all(peers.map(start));
    if (first !== undefined) {
      const dataBytes = await fill(first);
      await Promise.all(addresses.slice(founderCount).map(start));
      const seconds = ((await whenSettled(first)) / 1000).toFixed(0);
      const title = founderCount === 5 ? 'five hosts' : `grown from ${founderCount} hosts in ${seconds} s`;
      await report(title, hosts, dataBytes);
    }
  } finally {
    await Promise.all(hosts.map((host) => host.shutdown()));
    await rm(root, { recursive: true });
  }
}

await measure(5);
await measure(3);
