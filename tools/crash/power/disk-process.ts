/** Serves the disk of a `Volume`. It is a separate process because users of the volume may block on its I/O. */
import { execFile, spawn } from 'node:child_process';
import { promisify } from 'node:util';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { serveRpc } from '../../shared/rpc.ts';
import { CachedDisk } from './cached-disk.ts';
import { mountAsFile } from './fuse-file.ts';
import type { DiskCommands } from './volume.ts';

const [file = '', directory = '', seed = ''] = process.argv.slice(2);
const disk = new CachedDisk();
const random = new SeededRandom(Number(seed));
const run = promisify(execFile);
const mount = () => run('mount', ['-t', 'ext4', '-o', 'loop,noinit_itable', file, directory]);

// A thread blocked on the next FUSE request would prevent a normal exit.
process.once('disconnect', () => {
  spawn('umount', ['--lazy', '--no-canonicalize', directory, file], { detached: true, stdio: 'ignore' });
  process.kill(process.pid, 'SIGKILL');
});

serveRpc<DiskCommands>({
  async format() {
    await mountAsFile(disk, file);
    await run('mkfs.ext4', ['-qF', '-b', '4096', '-E', 'nodiscard,lazy_itable_init,lazy_journal_init', file]);
    await mount();
    return null;
  },
  'cut-power': () => Promise.resolve(disk.cutPower(random)),
  async restart() {
    await run('umount', [directory]);
    disk.restart();
    await mount();
    return null;
  },
  async close() {
    await run('umount', [directory]);
    // The loop device may still have the file open.
    await run('umount', ['--lazy', file]);
    return null;
  },
});
