/** Makes this process run out of file descriptors. */
import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { devNull } from 'node:os';
import { setTimeout } from 'node:timers/promises';
import { skipUnless } from './programs.ts';

/** The option `skip` for the tests that use this module. */
export const WITHOUT_PRLIMIT: string | false = skipUnless(
  spawnSync('prlimit', ['--nofile']).status === 0,
  'the Debian package util-linux',
);

/** Lowers this process's limit so that it cannot open anything. Resolves with a function that restores the limit. */
export async function exhaustDescriptors(): Promise<() => Promise<unknown>> {
  const script = 'prlimit --pid $PPID --nofile=3: && echo && read _; prlimit --pid $PPID --nofile=$(ulimit -n):';
  const shell = spawn('sh', ['-c', script]);
  await once(shell.stdout, 'data');
  assert.throws(() => openSync(devNull, 'r'), /EMFILE/);
  return () => {
    shell.stdin.end();
    return once(shell, 'exit');
  };
}

/**
 * Runs `work` while all descriptors of this process are in use. Unlike with `exhaustDescriptors`, a descriptor that
 * `work` closes can be used again.
 */
export function withAllDescriptorsInUse<T>(work: () => T): T {
  const prlimit = (...options: string[]): string =>
    execFileSync('prlimit', ['--pid', `${process.pid}`, ...options], { encoding: 'utf8' }).trim();
  const limit = prlimit('--nofile', '--output=SOFT', '--noheadings');
  prlimit('--nofile=1024:');
  const descriptors: number[] = [];
  try {
    assert.throws(() => {
      for (;;) {
        descriptors.push(openSync(devNull, 'r'));
      }
    }, /EMFILE/);
    return work();
  } finally {
    for (const descriptor of descriptors) {
      closeSync(descriptor);
    }
    prlimit(`--nofile=${limit}:`);
  }
}

/** Starts `work` during a shortage of 100 ms. */
export async function duringShortage<T>(work: () => Promise<T>): Promise<T> {
  const released = setTimeout(100, await exhaustDescriptors()).then((release) => release());
  return await work().finally(() => released);
}

/** Runs all of `work` during a shortage. */
export async function withoutDescriptors<T>(work: () => Promise<T>): Promise<T> {
  const release = await exhaustDescriptors();
  return await work().finally(release);
}
