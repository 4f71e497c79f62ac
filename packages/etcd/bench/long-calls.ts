/**
 * `npm run bench:etcd-long-calls`: prints the longest turn of a member's event loop during calls on very many keys or
 * leases. It counts CPU time of the main thread, so a busy machine does not matter.
 */
import { rmSync } from 'node:fs';
import { connect } from 'node:http2';
import { setTimeout } from 'node:timers/promises';
import type { SingleRequest } from 'zlayer-coordination';
import { createCommand, integer, runCommand } from '../../../tools/shared/command.ts';
import { type Etcd, startEtcd } from '../src/start-etcd.ts';
import { methodsOf } from '../src/wire/schema.ts';
import { quickDirectory } from '../test/support/quick-directory.ts';
import { VALUE } from './callers.ts';

const RANGE = { key: Buffer.from('k'), rangeEnd: Buffer.from('l') };
const REQUESTS_PER_ENTRY = 1000;
/** Long enough for several expiry checks. */
const IDLE_MS = 2000;

async function measure<T>(name: string, work: () => Promise<T>): Promise<T> {
  const usedMs = (): number => (process.threadCpuUsage().user + process.threadCpuUsage().system) / 1000;
  let [lastMs, longestMs, isRunning] = [usedMs(), 0, true];
  const sample = (): void => {
    longestMs = Math.max(longestMs, usedMs() - lastMs);
    lastMs = usedMs();
    if (isRunning) {
      globalThis.setTimeout(sample, 1);
    }
  };
  sample();
  const result = await work();
  isRunning = false;
  sample();
  console.log(`${longestMs.toFixed(0).padStart(5)} ms  ${name}`);
  return result;
}

/** Resolves after `bytesMin` response bytes, or else at the end of the call. The response is not decoded. */
async function call(etcd: Etcd, method: string, request: object, bytesMin = Number.POSITIVE_INFINITY): Promise<void> {
  const [service = '', name = ''] = method.split('.');
  const encoded = methodsOf(`etcdserverpb.${service}`).get(name)?.request.encode(request) ?? Buffer.alloc(0);
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(encoded.byteLength, 1);
  const session = connect(`http://${etcd.clientAddresses[0]}`);
  const path = `/etcdserverpb.${service}/${name}`;
  const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' });
  let bytes = 0;
  for await (const chunk of stream.end(Buffer.concat([prefix, encoded]))) {
    bytes += chunk.byteLength;
    if (bytes >= bytesMin) {
      break;
    }
  }
  session.destroy();
  if (bytes === 0) {
    throw new Error(`${method} failed`);
  }
}

async function fill({ keys }: Etcd, count: number, requestOf: (index: number) => SingleRequest): Promise<void> {
  for (let first = 0; first < count; first += REQUESTS_PER_ENTRY) {
    const requests = Array.from({ length: Math.min(REQUESTS_PER_ENTRY, count - first) }, (_, at) =>
      requestOf(first + at),
    );
    await keys.node.propose({ type: 'batch', requests });
  }
}

async function measureKeys(etcd: Etcd, count: number): Promise<void> {
  const timed = (name: string, method: string, request: object) => measure(name, () => call(etcd, method, request));
  const putAll = () =>
    fill(etcd, count, (index) => ({ type: 'put', key: Buffer.from(`k${index}`), value: VALUE, lease: 1n }));
  /** The watch sends more than this only with the deletion. */
  const watched = (name: string, work: () => Promise<unknown>) =>
    measure(name, () =>
      Promise.all([
        call(etcd, 'Watch.Watch', { createRequest: { ...RANGE, prevKv: true } }, count),
        setTimeout(100).then(work),
      ]),
    );
  await etcd.keys.node.propose({ type: 'grant', lease: 1n, ttlMs: 3_600_000 });
  await putAll();
  await timed('Range', 'KV.Range', RANGE);
  await timed('Range, sorted by value', 'KV.Range', { ...RANGE, sortTarget: 4, sortOrder: 2 });
  await timed('Snapshot', 'Maintenance.Snapshot', {});
  await timed('LeaseTimeToLive with keys', 'Lease.LeaseTimeToLive', { ID: 1, keys: true });
  const compare = [{ ...RANGE, result: 1, version: 0 }];
  await watched('Txn that compares, reads and deletes all keys, and a second delete, with a watch', async () => {
    await call(etcd, 'KV.Txn', { compare, success: [{ requestRange: RANGE }, { requestDeleteRange: RANGE }] });
    await call(etcd, 'KV.DeleteRange', RANGE);
  });
  await putAll();
  await watched('LeaseRevoke, with a watch', () => call(etcd, 'Lease.LeaseRevoke', { ID: 1 }));
  await timed('Compact, physical', 'KV.Compact', { revision: await etcd.keys.put('last', ''), physical: true });
}

await runCommand(async (argv) => {
  const { keys, leases } = createCommand('bench:etcd-long-calls', 'Measures the longest turn of the event loop.')
    .option('--keys <n>', 'number of keys', integer({ min: 1000 }), 100_000)
    .option('--leases <n>', 'number of leases', integer({ min: 1 }), 1_000_000)
    .parse(argv, { from: 'user' })
    .opts<{ keys: number; leases: number }>();
  const dataDir = quickDirectory();
  const start = () =>
    startEtcd({ dataDir, listenClientUrls: ['http://127.0.0.1:0'], listenPeerUrls: ['http://127.0.0.1:0'] });
  try {
    const first = await start();
    await measureKeys(first, keys);
    await fill(first, leases, (index) => ({ type: 'grant', lease: BigInt(index + 1), ttlMs: 3_600_000 }));
    await first.shutdown();
    const second = await measure('start as a new leader, and LeaseLeases', async () => {
      const etcd = await start();
      await call(etcd, 'Lease.LeaseLeases', {});
      return etcd;
    });
    await measure('Snapshot of the leases', () => call(second, 'Maintenance.Snapshot', {}));
    await measure('expiry checks', () => setTimeout(IDLE_MS));
    await second.shutdown();
  } finally {
    rmSync(dataDir, { recursive: true });
  }
  return 0;
});
