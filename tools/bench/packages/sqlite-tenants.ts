/** The resource usage of awake and hibernating databases: `npm run bench -- sqlite-tenants`. Linux only. */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, statSync } from 'node:fs';
import { program } from 'commander';
import { pause } from '../../../packages/sqlite/src/system/pause.ts';
import { insert, Shops, textsOf } from '../../../packages/sqlite/test/tenant/support.ts';
import { integer } from '../../shared/command.ts';
import { inParallel } from '../../shared/in-parallel.ts';
import { formatTable } from '../../shared/table.ts';

const CALLERS = 16;
const MIB = 2 ** 20;

const { tenants } = program
  .description('Creates databases on one host, keeps all of them awake, lets them hibernate, and restarts the host.')
  .option('--tenants <n>', 'number of databases', integer({ min: 1, max: 1500 }), 1000)
  .parse()
  .opts<{ tenants: number }>();
const names = Array.from({ length: tenants }, (_, index) => `tenant-${index}`);
const rows = [['', 'awake', 'resident MiB', 'threads', 'descriptors', 'CPU ms per tenant']];
const shops = await Shops.start(1, { thread: 'worker', hibernateAfterMs: 1000, config: { proposeTimeoutMs: 60_000 } });

async function measure(title: string, run: () => Promise<unknown>): Promise<void> {
  const before = process.cpuUsage();
  await run();
  const { user, system } = process.cpuUsage(before);
  assert.ok(globalThis.gc !== undefined, 'run this with --expose-gc');
  globalThis.gc();
  const { rss } = process.memoryUsage();
  const counts = ['task', 'fd'].map((name) => readdirSync(`/proc/self/${name}`).length);
  const figures = [await awakeCount(), Math.round(rss / MIB)];
  rows.push([title, ...[...figures, ...counts].map(String), ((user + system) / 1000 / tenants).toFixed(1)]);
}

async function awakeCount(): Promise<number> {
  return (await shops.host(1).status()).hosts[0]?.load?.awakeCount ?? assert.fail('the host has no report');
}

async function untilAllHibernated(): Promise<void> {
  const isOpen = (name: string): boolean => existsSync(`${shops.root}/1/groups/state/${name}/db-wal`);
  while ((await awakeCount()) > 0 || readdirSync(`${shops.root}/1/groups/state`).some(isOpen)) {
    await pause(100);
  }
}

try {
  const watching = new AbortController();
  await measure('no database', () => pause(0));
  await measure('create, migrate and write', () =>
    inParallel(names, CALLERS, async (name) => {
      const database = await shops.open(1, name);
      // Keeps the database awake.
      database.watch(['item'], { signal: watching.signal });
      await insert(database, name);
    }),
  );
  await measure('hibernate', () => {
    watching.abort();
    return untilAllHibernated();
  });
  await measure('restart the host', async () => {
    await shops.host(1).shutdown();
    await shops.start(1);
  });
  await measure('wake, read and hibernate', async () => {
    await inParallel(names, CALLERS, async (name) => assert.deepEqual(textsOf(await shops.open(1, name)), [name]));
    await untilAllHibernated();
  });
  const files = readdirSync(shops.root, { recursive: true, encoding: 'utf8' });
  const diskBytes = files.reduce((sum, name) => sum + 512 * statSync(`${shops.root}/${name}`).blocks, 0);
  console.log(`${formatTable(rows)}\n${tenants} databases use ${Math.round(diskBytes / MIB)} MiB of disk`);
} finally {
  await shops.close();
}
