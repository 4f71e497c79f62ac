/** Makes this process run out of file descriptors. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { openSync } from 'node:fs';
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
