/** One node's file, with what the model knows about it. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import type { StatementSync } from 'node:sqlite';
import type { Random } from '../../../../test/support/random.ts';
import { installCopy, writeCopy } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { type Connection, LocalConnection } from './connections.ts';
import { FINGERPRINT_SQL } from './contents.ts';
import { type Copied, crash, readSalt } from './crash.ts';

export interface Seen {
  readonly nonce: number;
  readonly fingerprint: string;
}

export class ModelNode {
  readonly #pageBytes: number;
  #path: string;
  #file: ReplicaFile;
  #readState: StatementSync;
  #readNonce: StatementSync;
  #copied: Copied = { salt: '', frames: 0 };
  #durableVersion = 0;

  constructor(path: string, pageBytes: number) {
    this.#path = path;
    this.#pageBytes = pageBytes;
    [this.#file, this.#readState, this.#readNonce] = open(path);
  }

  get path(): string {
    return this.#path;
  }

  get file(): ReplicaFile {
    return this.#file;
  }

  /** Which group was the last one for the application on this node. */
  readNonce(): unknown {
    return this.#readNonce.get()?.['nonce'];
  }

  /** All that the application on this node sees. */
  readState(): Seen {
    return readSeen(this.#readState.get());
  }

  /** What no power cut can take from it. */
  get durableVersion(): number {
    return this.#durableVersion;
  }

  /** A checkpoint by the node itself, or by another connection in one of SQLite's ways. `version` is settled. */
  checkpoint(by: Connection | null, kind: string, version: number): void {
    if (by === null) {
      this.#file.checkpoint();
    } else {
      by.get(`PRAGMA wal_checkpoint(${kind})`);
    }
    const connection = new LocalConnection(this.#path);
    const frames = Number(connection.get('PRAGMA wal_checkpoint(PASSIVE)')['checkpointed']);
    connection.close();
    const salt = readSalt(this.#path);
    const isSameWal = salt === this.#copied.salt;
    this.#copied = { salt, frames: Math.max(frames, isSameWal ? this.#copied.frames : 0) };
    if (frames >= this.#file.walFrames) {
      this.#durableVersion = version;
    }
  }

  /** Ends as a process should, and starts again. Others may have the file open all the time. */
  restart(): void {
    this.#file.close();
    [this.#file, this.#readState, this.#readNonce] = open(this.#path);
  }

  /** Ends, and starts again with a copy of another node's file, which holds `version`. */
  async replace(copy: AsyncIterable<Uint8Array>, version: number): Promise<void> {
    this.#file.close();
    this.#durableVersion = version;
    await writeCopy(this.#path, copy);
    installCopy(this.#path);
    [this.#file, this.#readState, this.#readNonce] = open(this.#path);
  }

  /** Ends without a warning. What is left goes on under another name: SQLite has the files open in this process. */
  crash(random: Random, isPowerCut: boolean): void {
    const [from, to] = [this.#path, `${this.#path}+`];
    const frameCount = this.#file.walFrames;
    crash(random, { from, to, pageBytes: this.#pageBytes, frameCount, copied: this.#copied, isPowerCut });
    this.#file.close();
    for (const suffix of ['', '-wal', '-shm']) {
      rmSync(`${from}${suffix}`, { force: true });
    }
    this.#path = to;
    [this.#file, this.#readState, this.#readNonce] = open(to);
  }
}

export function readSeen(row: unknown): Seen {
  // A row of FINGERPRINT_SQL.
  const { nonce, fingerprint, expected } = row as Seen & { readonly expected: string };
  assert.equal(fingerprint, expected, 'a state is not whole');
  return { nonce, fingerprint };
}

function open(path: string): [ReplicaFile, StatementSync, StatementSync] {
  const file = ReplicaFile.open(path);
  return [file, file.reader.prepare(FINGERPRINT_SQL), file.reader.prepare('SELECT nonce FROM meta')];
}
