/** A file of the real file system, open. */
import { type FileHandle, stat } from 'node:fs/promises';
import type { OpenFile } from '../ports/file-system.ts';
import { isMissing } from '../storage/file-io.ts';
import type { Retry } from './retry-transient.ts';

/** Closing waits for calls under way: no other file can get the descriptor while one of them uses it. */
export class SystemFile implements OpenFile {
  readonly #handle: FileHandle;
  readonly #retry: Retry;

  constructor(handle: FileHandle, retry: Retry) {
    this.#handle = handle;
    this.#retry = retry;
  }

  async sizeBytes(): Promise<number> {
    return (await this.#retry(() => this.#handle.stat())).size;
  }

  async read(position: number, length: number): Promise<Uint8Array> {
    const { buffer, byteOffset } = Buffer.allocUnsafeSlow(length);
    const bytes = new Uint8Array(buffer, byteOffset, length);
    let filled = 0;
    while (filled < length) {
      const { bytesRead } = await this.#retry(() =>
        this.#handle.read(bytes, filled, length - filled, position + filled),
      );
      if (bytesRead === 0) {
        return bytes.subarray(0, filled);
      }
      filled += bytesRead;
    }
    return bytes;
  }

  async write(position: number, bytes: Uint8Array): Promise<void> {
    let done = 0;
    while (done < bytes.byteLength) {
      const { bytesWritten } = await this.#handle.write(bytes, done, bytes.byteLength - done, position + done);
      // The system may take a part; if it takes nothing and gives no reason, waiting would not help.
      if (bytesWritten === 0) {
        throw Object.assign(new Error('EIO: nothing could be written'), { code: 'EIO' });
      }
      done += bytesWritten;
    }
  }

  async truncate(sizeBytes: number): Promise<void> {
    await this.#handle.truncate(sizeBytes);
  }

  /**
   * `fdatasync` also writes the size and whatever else is needed to read the data back; it leaves out only times, which
   * saves a write to the journal. Where the platform's own call does not reach the disk, as on macOS, Node.js asks for
   * more than that.
   */
  async sync(): Promise<void> {
    await this.#handle.datasync();
  }

  isAt(path: string): Promise<boolean> {
    return this.#retry(async () => {
      if (this.#handle.fd < 0) {
        return true;
      }
      const { dev, ino } = await this.#handle.stat({ bigint: true });
      return (await fileId(path)) === `${dev}:${ino}`;
    });
  }

  async close(): Promise<void> {
    await this.#handle.close();
  }
}

/** Identifies the file at `path`, so that a copy can be told from the original. `null` if there is none. */
export async function fileId(path: string): Promise<string | null> {
  try {
    const { dev, ino } = await stat(path, { bigint: true });
    return `${dev}:${ino}`;
  } catch (error) {
    if (isMissing(error)) {
      return null;
    }
    throw error;
  }
}
