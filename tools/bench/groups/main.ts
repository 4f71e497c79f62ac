/** `npm run bench -- groups`: measures three hosts, beside dragonboat with `--dragonboat`. Linux only. */

import { execFileSync } from 'node:child_process';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { createCommand, integer, runCommand } from '../../shared/command.ts';
import { median } from '../../shared/percentile.ts';
import { alternate } from '../support/scenario.ts';
import { Cluster, sum } from './cluster.ts';

interface System {
  readonly name: string;
  readonly command: readonly string[];
  /** The number of concurrent writes per host while the groups are created. */
  readonly createInFlight: number;
  /** Resolves when idle groups have stopped their heartbeats. */
  readonly untilAsleep: (cluster: Cluster) => Promise<void>;
}

type Figures = Record<string, number>;

/** Above this, not all groups can be awake at once, so only the figures of hibernating groups are measured. */
const AWAKE_MAX = 1500;

/** The hosts run the compiled packages, as in production. Stripping types would double the time of a restart. */
function buildOwn(): System {
  const root = join(import.meta.dirname, '../../..');
  execFileSync('npm', ['run', 'build', '-w', 'zlayer-consensus', '-w', 'zlayer-groups'], { cwd: root });
  const command = [process.execPath, '--expose-gc', join(import.meta.dirname, 'host-process.ts')];
  return { name: 'zlayer-groups', command, createInFlight: 85, untilAsleep: untilHibernated };
}

function buildDragonboat(): System {
  const program = join(tmpdir(), 'zlayer-bench-dragonboat');
  const env = { ...process.env, CGO_ENABLED: '0' };
  execFileSync('go', ['build', '-o', program, '.'], { cwd: join(import.meta.dirname, 'dragonboat'), env });
  return { name: 'dragonboat', command: [program], createInFlight: 4096, untilAsleep: () => sleep(35_000) };
}

async function idleCpuMsPerSecond(cluster: Cluster): Promise<number> {
  await sleep(1000);
  const [startMs, cpuMs] = [performance.now(), cluster.cpuMs];
  await sleep(4000);
  return (cluster.cpuMs - cpuMs) / 3 / ((performance.now() - startMs) / 1000);
}

/** Keeps 256 writes in flight, each on the leader of its group, and returns the CPU time of all hosts per write. */
async function cpuUsPerWrite(cluster: Cluster, count: number): Promise<number> {
  const leaders = await cluster.leaders();
  const cpuMs = cluster.cpuMs;
  const results = await Promise.all(
    cluster.hosts.map((host, index) => {
      const groups = leaders[index] ?? [];
      const share = groups.length / leaders.flat().length;
      return host.ask('load', {
        groups,
        count: Math.ceil(count * share),
        inFlight: Math.ceil(256 * share),
        limitMs: 25_000,
      });
    }),
  );
  return (1000 * (cluster.cpuMs - cpuMs)) / sum(results.map(({ done }) => done));
}

/** Kills the host that leads the most groups, and returns the time until every group has taken a write. */
async function failoverMs(cluster: Cluster): Promise<number> {
  const counts = (await cluster.leaders()).map(({ length }) => length);
  const victimId = counts.indexOf(Math.max(...counts)) + 1;
  await cluster.hosts[victimId - 1]?.kill();
  const startMs = performance.now();
  await cluster.touch(
    cluster.groups.length,
    cluster.groups,
    cluster.hosts.filter(({ id }) => id !== victimId),
  );
  const elapsedMs = performance.now() - startMs;
  await cluster.start([victimId]);
  return elapsedMs;
}

async function untilHibernated({ hosts }: Cluster): Promise<void> {
  let awakeCount: number;
  do {
    await sleep(2000);
    awakeCount = sum(await Promise.all(hosts.map(async (host) => (await host.ask('awake', {})).count)));
  } while (awakeCount > 0);
}

async function withCluster<Result>(
  system: System,
  groupCount: number,
  use: (cluster: Cluster) => Promise<Result>,
): Promise<Result> {
  const cluster = new Cluster(system.command, await freeAddresses(3), groupCount);
  try {
    await cluster.start();
    return await use(cluster);
  } finally {
    await cluster.close();
  }
}

/** `base` is the memory of a host without groups. */
async function measure(system: System, cluster: Cluster, base: { heap: number; resident: number }): Promise<Figures> {
  const figures: Figures = {};
  const groupCount = cluster.groups.length;
  await cluster.touch(system.createInFlight);
  if (groupCount <= AWAKE_MAX) {
    figures['resident memory per awake group, KiB'] =
      ((await cluster.memory()).resident - base.resident) / groupCount / 1024;
    figures['CPU per host, awake and idle, ms/s'] = await idleCpuMsPerSecond(cluster);
    await cpuUsPerWrite(cluster, 20_000);
    figures['CPU per write on all hosts, µs'] = await cpuUsPerWrite(cluster, 20_000);
  }
  await system.untilAsleep(cluster);
  figures['retained heap per sleeping group, KiB'] = ((await cluster.memory()).heap - base.heap) / groupCount / 1024;
  figures['CPU per host, asleep, ms/s'] = await idleCpuMsPerSecond(cluster);
  const some = cluster.groups.filter((group) => group % 3 === 0).slice(0, 100);
  figures['first write after sleep, in ordinary writes'] =
    median(await cluster.touch(1, some)) / median(await cluster.touch(1, some));
  if (groupCount <= AWAKE_MAX) {
    await cluster.touch(85);
    figures['failover until every group has taken a write, ms'] = await failoverMs(cluster);
  }
  await Promise.all(cluster.hosts.map((host) => host.kill()));
  await cluster.start();
  figures['CPU to restart a host, ms'] = cluster.cpuMs / 3;
  await cluster.touch(groupCount, some);
  return figures;
}

await runCommand(async (argv) => {
  const { groups, rounds, dragonboat } = createCommand('bench -- groups', 'Measures many groups on three hosts.')
    .option('--groups <count>', 'the number of groups', integer({ min: 3 }), 1000)
    .option('--rounds <count>', 'alternating rounds; the table has their medians', integer({ min: 1 }), 3)
    .option('--dragonboat', 'also measure dragonboat; needs Go, 3 GB of memory and 20 GB of disk', false)
    .parse(argv, { from: 'user' })
    .opts<{ groups: number; rounds: number; dragonboat: boolean }>();
  const systems = dragonboat ? [buildOwn(), buildDragonboat()] : [buildOwn()];
  const results = await alternate(systems, rounds, async (system) => {
    const base = await withCluster(system, 0, (cluster) => cluster.memory());
    const figures = await withCluster(system, groups, (cluster) => measure(system, cluster, base));
    console.error(system.name, ...Object.values(figures).map((value) => value.toFixed(2)));
    return figures;
  });
  console.log(`| ${groups} groups | ${systems.map(({ name }) => name).join(' | ')} |${dragonboat ? ' ratio |' : ''}`);
  for (const name of Object.keys(results[0]?.[0] ?? {})) {
    const medians = results.map((all) => median(all.map((figures) => figures[name] ?? Number.NaN)));
    const [own = 0, other] = medians;
    const cells = [...medians, ...(other === undefined ? [] : [own / other])].map((value) =>
      Number(value.toPrecision(3)),
    );
    console.log(`| ${name} | ${cells.join(' | ')} |`);
  }
  return 0;
});
