/** One node's file, and what the model knows about it. */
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

  /** Returns the nonce of the latest batch that the application sees. */
  readNonce(): unknown {
    return this.#readNonce.get()?.['nonce'];
  }

  /** Returns the fingerprint of everything that the application sees. */
  readState(): Seen {
    return readSeen(this.#readState.get());
  }

  /** The version that must survive a power failure. */
  get durableVersion(): number {
    return this.#durableVersion;
  }

  /**
   * Checkpoints through the node, or through the connection `by` in the mode `kind`. `version` is the settled version.
   */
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

  /** Closes cleanly and reopens. Other connections may stay open throughout. */
  restart(): void {
    this.#file.close();
    [this.#file, this.#readState, this.#readNonce] = open(this.#path);
  }

  /** Restarts on a copy of another node's file, which is at `version`. */
  async replace(copy: AsyncIterable<Uint8Array>, version: number): Promise<void> {
    this.#file.close();
    this.#durableVersion = version;
    await writeCopy(this.#path, copy);
    installCopy(this.#path);
    [this.#file, this.#readState, this.#readNonce] = open(this.#path);
  }

  /**
   * Simulates a crash. The node restarts on a copy, because SQLite still has the original files open in this process.
   */
  crash(random: Random, isPowerCut: boolean): void {
    const [from, to] = [this.#path, `${this.#path}+`];
    const frameCount = this.#file.walFrames;
    crash(random, { from, to, pageBytes: this.#pageBytes, frameCount, copied: this.#copied, isPowerCut });
    this.#file.close();
    for (const suffix of ['', '-wal', '-shm', '-checksums']) {
      rmSync(`${from}${suffix}`, { force: true });
    }
    this.#path = to;
    [this.#file, this.#readState, this.#readNonce] = open(to);
  }
}

export function readSeen(row: unknown): Seen {
  // A row of FINGERPRINT_SQL.
  const { nonce, fingerprint, expected } = row as Seen & { readonly expected: string };
  assert.equal(fingerprint, expected, 'a state is inconsistent');
  return { nonce, fingerprint };
}

function open(path: string): [ReplicaFile, StatementSync, StatementSync] {
  const file = ReplicaFile.open(path);
  return [file, file.reader.prepare(FINGERPRINT_SQL), file.reader.prepare('SELECT nonce FROM meta')];
}
