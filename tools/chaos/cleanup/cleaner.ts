/** Sees to it that a run leaves nothing behind, however it ends. */
import { spawn, spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import type { RunMark } from './run-mark.ts';

const SWEEP_PROCESS = fileURLToPath(new URL('./sweep-process.ts', import.meta.url));
const FLAGS = ['--disable-warning=ExperimentalWarning', SWEEP_PROCESS];

/** Starts a watcher that sweeps the run if this process is killed. It has its own process group, and no run ID. */
export function watchOver(mark: RunMark): void {
  const watcher = spawn(process.execPath, [...FLAGS, mark, '--wait'], {
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    detached: true,
  });
  watcher.on('error', () => undefined);
  watcher.unref();
  watcher.channel?.unref();
}

/**
 * Sweeps the run synchronously, so that this process cannot create anything new in the meantime.
 * @returns False if something could not be removed.
 */
export function sweepNow(mark: RunMark): boolean {
  return spawnSync(process.execPath, [...FLAGS, mark], { stdio: 'ignore' }).status === 0;
}
