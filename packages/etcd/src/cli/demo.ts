/** `--demo`: runs a three-member cluster on this machine, one process per member. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const EXTENSION = import.meta.filename.endsWith('.ts') ? '.ts' : '.js';
// The path also holds in the bundle, which may have this module in `dist/chunks`.
const PROGRAM = fileURLToPath(new URL(`../cli/main${EXTENSION}`, import.meta.url));

/** The ports of etcd's own local cluster example. */
const MEMBERS = [
  { name: 'n1', clientPort: 2379, peerPort: 2380 },
  { name: 'n2', clientPort: 22379, peerPort: 22380 },
  { name: 'n3', clientPort: 32379, peerPort: 32380 },
];

/**
 * Runs the members, and resolves when all of them have exited. If one member is killed, the others keep running. If a
 * member exits with an error, the others are stopped too.
 */
export async function runDemo(print: (line: string) => void): Promise<void> {
  const cluster = MEMBERS.map(({ name, peerPort }) => `${name}=http://127.0.0.1:${peerPort}`).join(',');
  const children = MEMBERS.map(({ name, clientPort }): ChildProcess => {
    const flags = [`--name=${name}`, `--data-dir=${join('demo.etcd', name)}`, `--initial-cluster=${cluster}`];
    const listen = `--listen-client-urls=http://127.0.0.1:${clientPort}`;
    return spawn(process.execPath, [...process.execArgv, PROGRAM, ...flags, listen], { stdio: 'inherit' });
  });
  for (const [index, { name }] of MEMBERS.entries()) {
    print(`${name} is process ${children[index]?.pid}`);
  }
  const endpoints = MEMBERS.map(({ clientPort }) => `127.0.0.1:${clientPort}`).join(',');
  print(`etcdctl --endpoints=${endpoints} endpoint status -w table`);
  const stop = (): void => {
    for (const child of children) {
      child.kill('SIGTERM');
    }
  };
  process.once('SIGTERM', stop);
  process.once('SIGINT', stop);
  const ends = children.map(async (child) => {
    const [code] = await once(child, 'exit');
    if (code === 1) {
      process.exitCode = 1;
      stop();
    }
  });
  await Promise.all(ends);
}
