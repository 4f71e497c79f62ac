/** Runs the test suites of etcd, Kubernetes and OpenStack, and kubeadm, against one server. */
import { spawnSync } from 'node:child_process';
import { closeSync, cpSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { makeCertificate } from '../../packages/consensus/test/adapters/network/http/self-signed.ts';
import { Cluster } from '../../packages/etcd/test/support/cluster.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type GoModule, installKubernetes, installPython, ownProgram, run } from './tools.ts';

export interface SuiteOptions {
  readonly module: GoModule;
  /** The server under test. */
  readonly against: 'zlayer-etcd' | 'etcd';
  /** Selects Go tests, like `go test -run`. */
  readonly tests: string;
}

/** etcd's `tests/common`, which drives the members through `etcdctl`. */
export async function common(options: SuiteOptions): Promise<void> {
  const { module, against } = options;
  // etcd has both behaviours by default.
  const server = await serverOf(options, ['--strict-reconfig-check', '--allow-unauthenticated']);
  const etcdctl = await module.program('etcdctl');
  if (against !== 'etcd') {
    cpSync(etcdctl, join(dirname(server), 'etcdctl'));
  }
  await runGoTests(await module.tests('go.etcd.io/etcd/tests/v3/common'), options, {
    server,
    flags: [`-bin-dir=${dirname(server)}`],
    // It sorts a RangeStream, which etcd answers wrongly above 10 keys and zlayer-etcd rejects.
    knownFailures: ['TestKVGetStream'],
  });
}

/** The tests of `k8s.io/apiserver/pkg/storage/etcd3`. */
export async function storage(options: SuiteOptions): Promise<void> {
  const tests = await options.module.storageTests();
  // Each member takes two addresses, and some tests start many members.
  const env = { FREE_ADDRESSES: (await freeAddresses(200)).join() };
  await runGoTests(tests, options, { server: await serverOf(options), env });
}

/** etcd's robustness validators, with a killed leader and with partitions. */
export async function robustness(options: SuiteOptions): Promise<void> {
  await runGoTests(await options.module.tests('./adapters/robustness'), options, { server: await serverOf(options) });
}

/** Go's client with a certificate, with expired tokens and on a lagging member. It always tests zlayer-etcd. */
export async function auth(options: SuiteOptions): Promise<void> {
  const tests = await options.module.tests('./adapters/auth');
  const folder = temporaryDirectory();
  const { cert, key } = makeCertificate('carol');
  const env = {
    CERT_FILE: join(folder, 'cert.pem'),
    KEY_FILE: join(folder, 'key.pem'),
    FREE_ADDRESSES: (await freeAddresses(9)).join(),
  };
  writeFileSync(env.CERT_FILE, cert);
  writeFileSync(env.KEY_FILE, key);
  await runGoTests(tests, options, { server: ownProgram(['--allow-unauthenticated']), env });
}

export async function openstack(options: SuiteOptions): Promise<void> {
  const python = await installPython();
  const cluster = await Cluster.start([await serverOf(options)], { count: 1 });
  const env = { ENDPOINT: cluster.addresses.join(), NO_PROXY: '*' };
  await run([python, pathOf('openstack_test.py'), '--verbose'], { env }).finally(() => cluster.stop());
}

export async function kubeadm(options: SuiteOptions): Promise<void> {
  const env = {
    SERVER_PROGRAM: await serverOf(options),
    PATH: `${await installKubernetes()}${delimiter}${process.env['PATH']}`,
  };
  // The directory holds the logs, so it stays after a failure.
  const cwd = mkdtempSync(resolve('.bench', 'kubeadm-'));
  await run(['unshare', '--net', '--mount', 'bash', pathOf('kubeadm-join.sh')], { cwd, env });
  rmSync(cwd, { recursive: true });
}

async function serverOf({ module, against }: SuiteOptions, ownFlags: readonly string[] = []): Promise<string> {
  return against === 'etcd' ? await module.program('etcd') : ownProgram(ownFlags);
}

interface GoRun {
  readonly server: string;
  readonly env?: NodeJS.ProcessEnv;
  readonly flags?: readonly string[];
  readonly knownFailures?: readonly string[];
}

/**
 * Prints the outcome of each test, and writes the complete output to a file next to the binary. Each test has its own
 * process, because etcd's framework skips all tests after one that has timed out.
 */
async function runGoTests(
  { command, cwd }: Awaited<ReturnType<GoModule['tests']>>,
  { tests }: SuiteOptions,
  { server, env, flags = [], knownFailures = [] }: GoRun,
): Promise<void> {
  const options = {
    cwd,
    env: { ...process.env, ...env, SERVER_PROGRAM: server },
    encoding: 'utf8',
  } as const;
  const [pattern = '', ...subtests] = tests.split('/');
  const listed = spawnSync(command, [`-test.list=${pattern}`], options).stdout.match(/^Test\w+$/gm) ?? [];
  const outcomes: Record<string, string[]> = { PASS: [], FAIL: [], SKIP: [] };
  const log = `${command}.log`;
  const descriptor = openSync(log, 'w');
  for (const name of listed) {
    const selection = `-test.run=${[`^${name}$`, ...subtests].join('/')}`;
    const args = ['-test.v', '-test.timeout=30m', selection, ...flags];
    const { status } = spawnSync(command, args, { ...options, stdio: ['ignore', descriptor, descriptor] });
    const isSkipped = readFileSync(log, 'utf8').includes(`--- SKIP: ${name} `);
    const outcomeOfSuccess = isSkipped ? 'SKIP' : 'PASS';
    const outcome = status === 0 ? outcomeOfSuccess : 'FAIL';
    outcomes[outcome]?.push(name);
    console.log(`${outcome} ${name}`);
  }
  closeSync(descriptor);
  const { PASS: passed = [], FAIL: failed = [], SKIP: skipped = [] } = outcomes;
  console.log(`${passed.length} passed, ${failed.length} failed, ${skipped.length} skipped; see ${log}`);
  if (passed.length === 0 || failed.some((name) => !knownFailures.includes(name))) {
    throw new Error(`${command} failed`);
  }
}

function pathOf(name: string): string {
  return fileURLToPath(new URL(name, import.meta.url));
}
