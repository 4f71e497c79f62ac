/** A file in which every write is on the disk when it resolves. */
import { fdatasync, write } from 'node:fs';
import { constants, type FileHandle, open } from 'node:fs/promises';
import type { OpenFile } from '../ports/file-system.ts';
import type { Retry } from './retry-transient.ts';
import { SystemFile } from './system-file.ts';

/**
 * With it a write is one call that returns when the device has the bytes: one hop through the thread pool instead of
 * two. Elsewhere than on Linux Node.js has no such constant, or the system does not keep what it promises.
 */
const DURABLE_FLAG = process.platform === 'linux' ? constants.O_DSYNC : null;

export async function openForDurableWriting(path: string, retry: Retry): Promise<OpenFile> {
  return new DurableFile(await retry(() => open(path, constants.O_RDWR | (DURABLE_FLAG ?? 0))), retry);
}

/** Plain calls of Node.js for what is called all the time: they take less processor time than those with promises. */
class DurableFile extends SystemFile {
  readonly #handle: FileHandle;
  /** Closing waits for it: no other file can get the descriptor meanwhile. */
  #lastWrite: Promise<void> = Promise.resolve();

  constructor(handle: FileHandle, retry: Retry) {
    super(handle, retry);
    this.#handle = handle;
  }

  override write(position: number, bytes: Uint8Array): Promise<void> {
    const { fd } = this.#handle;
    if (fd < 0) {
      // Closed: refused in the same way as everything else.
      return super.write(position, bytes);
    }
    this.#lastWrite = new Promise((resolve, reject) => {
      const settle = (error: Error | null): void => (error === null ? resolve() : reject(error));
      const writeFrom = (done: number): void => {
        write(fd, bytes, done, bytes.byteLength - done, position + done, (error, bytesWritten) => {
          if (error !== null) {
            reject(error);
          } else if (done + bytesWritten < bytes.byteLength) {
            // The system may take a part; if it takes nothing and gives no reason, waiting would not help.
            if (bytesWritten === 0) {
              reject(Object.assign(new Error('EIO: nothing could be written'), { code: 'EIO' }));
            } else {
              writeFrom(done + bytesWritten);
            }
          } else if (DURABLE_FLAG === null) {
            fdatasync(fd, settle);
          } else {
            resolve();
          }
        });
      };
      writeFrom(0);
    });
    return this.#lastWrite;
  }

  override async truncate(sizeBytes: number): Promise<void> {
    await super.truncate(sizeBytes);
    await this.sync();
  }

  override async close(): Promise<void> {
    await this.#lastWrite.catch(() => undefined);
    await super.close();
  }
}
