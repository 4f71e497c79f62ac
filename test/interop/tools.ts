/** Builds and installs the outside programs in `.bench/`, from the Go module proxy, PyPI and conda-forge. */
import { type ChildProcess, execFile, type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, cpSync, existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { API_VERSION } from '../../packages/etcd/src/wire/version.ts';
import { OWN_PROGRAM, type Program } from '../../packages/etcd/test/support/cluster.ts';

const MODULES = ['server/v3', 'etcdctl/v3', 'etcdutl/v3', 'tests/v3'];
const PROGRAMS = { etcd: 'server/v3', etcdctl: 'etcdctl/v3', etcdutl: 'etcdutl/v3', benchmark: 'v3/tools/benchmark' };
const API_SERVER = 'k8s.io/apiserver';
const API_SERVER_VERSION = 'v0.38.0';
const PYTHON_PACKAGES = ['etcd3gw==2.8.0', 'tooz==9.2.0'];
const KUBERNETES_PACKAGE = 'kubernetes-server=1.34.3';

/** A Go module that depends on one etcd release and contains the adapters of `go/`. */
export class GoModule {
  readonly folder: string;
  readonly #release: string;

  private constructor(release: string) {
    this.#release = release;
    this.folder = resolve('.bench', release);
  }

  static async create(release: string): Promise<GoModule> {
    const module = new GoModule(release);
    cpSync(new URL('go', import.meta.url), join(module.folder, 'adapters'), { recursive: true });
    if (!existsSync(join(module.folder, 'go.sum'))) {
      writeFileSync(join(module.folder, 'go.mod'), 'module interop\n\ngo 1.27\n');
      await module.#go('get', ...MODULES.map((path) => `go.etcd.io/etcd/${path}@v${release}`));
    }
    return module;
  }

  /** Builds one of etcd's programs into `folder`, and resolves with its path. */
  async program(name: keyof typeof PROGRAMS): Promise<string> {
    if (name === 'benchmark') {
      await this.#go('get', `go.etcd.io/etcd/v3@v${this.#release}`);
    }
    await this.#go('build', '-mod=mod', '-o', name, `go.etcd.io/etcd/${PROGRAMS[name]}`);
    return join(this.folder, name);
  }

  /** Builds the tests of a package. Resolves with the binary, and the directory in which it expects to run. */
  async tests(name: string): Promise<{ readonly command: string; readonly cwd: string }> {
    const command = join(this.folder, `${name.split('/').at(-1)}.test`);
    await this.#go('test', '-mod=mod', '-c', '-vet=off', '-tags=e2e', '-o', command, name);
    return { command, cwd: await this.#go('list', '-f', '{{.Dir}}', name) };
  }

  /** Builds Kubernetes's storage tests from a copy of their module, in which our adapter starts the server. */
  async storageTests(): ReturnType<GoModule['tests']> {
    const copy = join(this.folder, '_apiserver');
    if (!existsSync(copy)) {
      const { Dir } = JSON.parse(await this.#go('mod', 'download', '-json', `${API_SERVER}@${API_SERVER_VERSION}`));
      cpSync(Dir, copy, { recursive: true });
      // Go's module cache is read-only.
      for (const path of ['', ...readdirSync(copy, { recursive: true, encoding: 'utf8' })]) {
        chmodSync(join(copy, path), 0o755);
      }
    }
    cpSync(join(this.folder, 'adapters/testserver'), join(copy, 'pkg/storage/etcd3/testserver'), { recursive: true });
    await this.#go('mod', 'edit', `-require=${API_SERVER}@${API_SERVER_VERSION}`, `-replace=${API_SERVER}=${copy}`);
    return await this.tests(`${API_SERVER}/pkg/storage/etcd3`);
  }

  async #go(...args: readonly string[]): Promise<string> {
    return (await promisify(execFile)('go', args, { cwd: this.folder })).stdout.trim();
  }
}

/** Writes a script that runs zlayer-etcd with these flags, and returns its path, which ends in `/etcd`. */
export function ownProgram(flags: readonly string[] = []): string {
  // Suites that run at the same time must not replace each other's flags.
  const folder = resolve('.bench', ['own', ...flags].join(''));
  const [node, ...args] = OWN_PROGRAM;
  const preload = `--import=${new URL('log-authority.ts', import.meta.url)}`;
  const words = [node, preload, ...args, ...flags].map((word) => `'${word.replaceAll("'", "'\\''")}'`);
  mkdirSync(folder, { recursive: true });
  // The suites start hundreds of members within tight time limits, and ask for the version several times before each.
  const script = [
    '#!/bin/sh',
    `[ "$1" = --version ] && exec echo 'etcd Version: ${API_VERSION}'`,
    `NODE_COMPILE_CACHE='${folder}/cache' exec ${words.join(' ')} "$@"`,
  ].join('\n');
  writeFileSync(join(folder, 'etcd'), script, { mode: 0o755 });
  return join(folder, 'etcd');
}

/** Resolves with the path of a Python that has OpenStack's clients. */
export async function installPython(): Promise<string> {
  const folder = resolve('.bench', 'python');
  const python = join(folder, 'bin/python');
  if (!existsSync(python)) {
    await run(['python3', '-m', 'venv', folder]);
  }
  await run([python, '-m', 'pip', 'install', '--quiet', ...PYTHON_PACKAGES]);
  return python;
}

/** Resolves with the directory that contains kubeadm and kube-apiserver. */
export async function installKubernetes(): Promise<string> {
  const folder = resolve('.bench', 'kubernetes');
  if (!existsSync(join(folder, 'bin/kubeadm'))) {
    await run(['micromamba', 'create', '--yes', '--quiet', '-p', folder, '-c', 'conda-forge', KUBERNETES_PACKAGE]);
  }
  return join(folder, 'bin');
}

/** Runs a program with additional environment variables. @throws Error unless it exits with 0 */
export function run([command, ...args]: Program, { env, ...options }: SpawnOptions = {}): Promise<void> {
  return exitsCleanly(spawn(command, args, { stdio: 'inherit', env: { ...process.env, ...env }, ...options }));
}

export async function exitsCleanly(child: ChildProcess): Promise<void> {
  const [code] = await once(child, 'exit');
  if (code !== 0) {
    throw new Error(`${child.spawnargs.join(' ')} failed`);
  }
}
