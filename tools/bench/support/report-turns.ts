/** Loaded with `--import`: on SIGUSR2, writes the longest turn of the event loop since the last signal to a file. */
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { monitorEventLoopDelay } from 'node:perf_hooks';

const directory = new URL(import.meta.url).searchParams.get('directory') ?? '.';
const delays = monitorEventLoopDelay({ resolution: 5 });
delays.enable();

process.on('SIGUSR2', () => {
  const path = join(directory, `turn-${process.pid}`);
  writeFileSync(`${path}.partial`, String(delays.max / 1e6));
  renameSync(`${path}.partial`, path);
  delays.reset();
});
