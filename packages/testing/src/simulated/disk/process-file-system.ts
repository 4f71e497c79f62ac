/** A file system as one process sees it: when the process is gone, none of its calls returns any more. */
import type { FileSystem, OpenFile } from 'zlayer-consensus/ports';
import type { SimProcess } from '../time/sim-process.ts';
import type { DiskConditions } from './disk-conditions.ts';

/** What is left of a dead process may still run until it waits for something; it must find nothing to stumble over. */
export function processFileSystem(inner: FileSystem, process: SimProcess, conditions: DiskConditions): FileSystem {
  const alive: WhileAlive = async (call) => {
    try {
      const result = await call();
      return process.isAlive ? result : await new Promise<never>(() => undefined);
    } catch (error) {
      return process.isAlive ? Promise.reject(error) : await new Promise<never>(() => undefined);
    }
  };
  const opened = async (open: () => Promise<OpenFile>): Promise<OpenFile> => processFile(await alive(open), alive);
  return {
    makeDirectory: (path) => alive(() => inner.makeDirectory(path)),
    list: (path) => alive(() => inner.list(path)),
    openForReading: (path) => opened(() => inner.openForReading(path)),
    openForWriting: (path) => opened(() => inner.openForWriting(path)),
    openForDurableWriting: (path) => opened(() => inner.openForDurableWriting(path)),
    rename: (from, to) => alive(() => inner.rename(from, to)),
    remove: (path) => alive(() => inner.remove(path)),
    freeBytes: async () => conditions.freeBytes,
    syncDirectory: (path) => alive(() => inner.syncDirectory(path)),
  };
}

type WhileAlive = <T>(call: () => Promise<T>) => Promise<T>;

function processFile(inner: OpenFile, alive: WhileAlive): OpenFile {
  return {
    sizeBytes: () => alive(() => inner.sizeBytes()),
    read: (position, length) => alive(() => inner.read(position, length)),
    write: (position, bytes) => alive(() => inner.write(position, bytes)),
    truncate: (sizeBytes) => alive(() => inner.truncate(sizeBytes)),
    sync: () => alive(() => inner.sync()),
    close: () => alive(() => inner.close()),
  };
}
