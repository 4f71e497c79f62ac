/** `npm run interop`: tests this package against newer etcd releases and their clients. Requires Go. */

import { type ChildProcess, execFile, type SpawnOptions, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { Option } from 'commander';
import { createCommand, repeatable, runCommand, UsageError } from '../../../tools/shared/command.ts';
import { percentile } from '../../../tools/shared/percentile.ts';
import { Cluster, OWN_PROGRAM, type Program } from '../test/support/cluster.ts';

const RELEASES = ['3.6.8', '3.7.3'];
const PARTS = ['responses', 'client', 'benchmark'] as const;

const DESCRIPTION =
  'Builds etcd releases from their Go modules in .bench/ (minutes, the first time) and compares them with zlayer-etcd.';

const EPILOG = `
Parts:
  responses  the tests that compare responses, including the table in docs/guide/etcd.md
  client     Go's clientv3 and its concurrency package, on three members of each
  benchmark  etcd's own tool, on three members of each, alternately`;

const MODULES = ['v3', 'server/v3', 'etcdctl/v3', 'etcdutl/v3'];
const PROGRAMS = { etcd: 'server/v3', etcdctl: 'etcdctl/v3', etcdutl: 'etcdutl/v3', benchmark: 'v3/tools/benchmark' };
const TESTS = ['differences', 'same-as-etcd', 'snapshot'].map((name) => `packages/etcd/test/${name}.slow.test.ts`);

const PUT = 'put --val-size=256 --key-space-size=10000 --sequential-keys';
const LOADS = [PUT, 'range key --consistency=l'].flatMap((load) => [
  `${load} --clients=256 --conns=3 --total=10000`,
  `${load} --clients=64 --conns=3 --total=10000`,
  `${load} --clients=1 --conns=1 --total=1000`,
]);
const ROUNDS = 3;

/** Resolves with the directory that contains the binaries. */
async function install(release: string): Promise<string> {
  const cwd = resolve('.bench', release);
  mkdirSync(cwd, { recursive: true });
  writeFileSync(join(cwd, 'go.mod'), 'module interop\n\ngo 1.25\n');
  copyFileSync(new URL('clientv3_test.go', import.meta.url), join(cwd, 'clientv3_test.go'));
  const modules = MODULES.map((path) => `go.etcd.io/etcd/${path}@v${release}`);
  await promisify(execFile)('go', ['get', ...modules], { cwd });
  for (const [name, path] of Object.entries(PROGRAMS)) {
    await run(['go', 'build', '-mod=mod', '-o', name, `go.etcd.io/etcd/${path}`], { cwd });
  }
  await run(['go', 'test', '-mod=mod', '-c', '-vet=off', '-o', 'clientv3'], { cwd });
  return cwd;
}

async function responses(folder: string): Promise<void> {
  const env = { ...process.env, PATH: `${folder}${delimiter}${process.env['PATH']}` };
  await run([process.execPath, 'tools/test.ts', ...TESTS], { env });
}

async function client(folder: string): Promise<void> {
  const [command, flags] = [join(folder, 'clientv3'), ['-test.v', '-test.timeout=5m']];
  const envOf = ({ addresses }: Cluster) => ({ ENDPOINTS: addresses.join(',') });
  await withBoth(folder, async (etcd, own) => {
    for (const [name, cluster] of Object.entries({ etcd, 'zlayer-etcd': own })) {
      console.log(`against ${name}`);
      await run([command, ...flags, '-test.skip=Restarts'], { env: envOf(cluster) });
    }
    const writing = spawn(command, [...flags, '-test.run=Restarts'], {
      env: envOf(own),
      stdio: ['pipe', 'inherit', 'inherit'],
    });
    const restart = async (): Promise<void> => {
      for (const index of [0, 1, 2, 0, 1, 2]) {
        await own.endMember(index, 'SIGTERM');
        await own.startMember(index);
      }
    };
    const ends = [exitsCleanly(writing), restart().finally(() => writing.stdin.end())];
    // Wait for both, so that no member is restarted after its cluster was stopped.
    await Promise.allSettled(ends);
    await Promise.all(ends);
  });
}

async function benchmark(folder: string): Promise<void> {
  const perSecond = async ({ addresses }: Cluster, load: string): Promise<number> => {
    const { stdout } = await promisify(execFile)(join(folder, 'benchmark'), [
      `--endpoints=${addresses}`,
      ...load.split(' '),
    ]);
    const [, rate] = /Requests\/sec:\s+([0-9.]+)/.exec(stdout) ?? [];
    if (rate === undefined || stdout.includes('Error distribution')) {
      throw new Error(`benchmark ${load} failed:\n${stdout}`);
    }
    return Number(rate);
  };
  const median = (rates: number[]) =>
    percentile(
      rates.sort((left, right) => left - right),
      0.5,
    );
  await withBoth(folder, async (etcd, own) => {
    for (const { addresses } of [etcd, own]) {
      await run([join(folder, 'etcdctl'), `--endpoints=${addresses}`, 'put', 'key', 'x'.repeat(256)], {
        stdio: 'ignore',
      });
    }
    for (const load of LOADS) {
      const rates: Record<'etcd' | 'own', number[]> = { etcd: [], own: [] };
      while (rates.own.length < ROUNDS) {
        rates.etcd.push(await perSecond(etcd, load));
        rates.own.push(await perSecond(own, load));
      }
      const [theirs, ours] = [median(rates.etcd), median(rates.own)];
      console.log(
        `${load}: etcd ${theirs.toFixed(0)}/s, zlayer-etcd ${ours.toFixed(0)}/s, ${(ours / theirs).toFixed(2)}`,
      );
    }
  });
}

async function withBoth(folder: string, use: (etcd: Cluster, own: Cluster) => Promise<void>): Promise<void> {
  const start = (program: Program) => Cluster.start(program, { count: 3, directory: mkdtempSync('.bench/etcd-') });
  const etcd = await start([join(folder, 'etcd')]);
  try {
    const own = await start(OWN_PROGRAM);
    await use(etcd, own).finally(() => own.stop());
  } finally {
    await etcd.stop();
  }
}

function run([command, ...args]: Program, options: SpawnOptions): Promise<void> {
  return exitsCleanly(spawn(command, args, { stdio: 'inherit', ...options }));
}

async function exitsCleanly(child: ChildProcess): Promise<void> {
  const [code] = await once(child, 'exit');
  if (code !== 0) {
    throw new Error(`${child.spawnargs.join(' ')} failed`);
  }
}

await runCommand(async (argv) => {
  const { release: releases, only } = createCommand('interop', DESCRIPTION)
    .addOption(repeatable('--release <x.y.z>', 'an etcd release', String, RELEASES))
    .addOption(new Option('--only <part...>', 'run only these parts').choices(PARTS).default(PARTS, 'all'))
    .addHelpText('after', EPILOG)
    .parse(argv, { from: 'user' })
    .opts<{ release: string[]; only: typeof PARTS }>();
  if (spawnSync('go', ['version']).status !== 0) {
    throw new UsageError('`go` is not in PATH; install Go 1.26 or newer');
  }
  for (const release of releases) {
    const folder = await install(release);
    for (const part of only) {
      console.log(`== etcd ${release}: ${part}`);
      await { responses, client, benchmark }[part](folder);
    }
  }
  return 0;
});
