/** Progress reports of a process that will be killed. They are written synchronously, so the kill loses none. */
import { writeSync } from 'node:fs';
import { systemFileSystem } from '../../../packages/consensus/src/adapters/system/system-file-system.ts';
import type { FileSystem, OpenFile } from '../../../packages/consensus/src/base/ports/file-system.ts';
import { type KillPoint, spin } from './kill-point.ts';

const STDOUT = 1;

export class Reporter {
  readonly #killPoint: KillPoint;
  #occurrences = 0;

  constructor(killPoint: KillPoint) {
    this.#killPoint = killPoint;
  }

  /** Kill points refer to `name`. `number` identifies the operation. */
  report(name: string, number: number): void {
    writeSync(STDOUT, `${name}#${number}\n`);
    if (this.#killPoint.by !== 'self' || this.#killPoint.name !== name) {
      return;
    }
    this.#occurrences += 1;
    if (this.#occurrences < this.#killPoint.occurrence) {
      return;
    }
    spin(this.#killPoint.delayUs);
    process.kill(process.pid, 'SIGKILL');
  }
}

/** Wraps the real file system. Reports `file <call>` before and `file <call> done` after each modifying call. */
export function reportingFileSystem(reporter: Reporter): FileSystem {
  let number = 0;
  const reported = async <T>(name: string, run: () => Promise<T>): Promise<T> => {
    number += 1;
    const own = number;
    reporter.report(`file ${name}`, own);
    const result = await run();
    reporter.report(`file ${name} done`, own);
    return result;
  };
  return {
    makeDirectory: (path) => reported('make-directory', () => systemFileSystem.makeDirectory(path)),
    exists: (path) => systemFileSystem.exists(path),
    list: (path) => systemFileSystem.list(path),
    openForReading: (path) => systemFileSystem.openForReading(path),
    openForWriting: (path) =>
      reported('open', async () => reportingFile(await systemFileSystem.openForWriting(path), reported)),
    openForDurableWriting: async (path) => reportingFile(await systemFileSystem.openForDurableWriting(path), reported),
    rename: (from, to) => reported('rename', () => systemFileSystem.rename(from, to)),
    remove: (path) => reported('remove', () => systemFileSystem.remove(path)),
    freeBytes: (path) => systemFileSystem.freeBytes(path),
    syncDirectory: (path) => reported('sync-directory', () => systemFileSystem.syncDirectory(path)),
  };
}

function reportingFile(file: OpenFile, reported: <T>(name: string, run: () => Promise<T>) => Promise<T>): OpenFile {
  return {
    sizeBytes: () => file.sizeBytes(),
    read: (position, length) => file.read(position, length),
    write: (position, bytes) => reported('write', () => file.write(position, bytes)),
    truncate: (sizeBytes) => reported('truncate', () => file.truncate(sizeBytes)),
    sync: () => reported('sync', () => file.sync()),
    close: () => file.close(),
  };
}
