/** Real states of a small database, and the batches between them. They are built once, and shared by many histories. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { encodeCopyEnd } from '../../src/file/copy-format.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { hashClosedFile } from '../../src/file/scrub.ts';
import { Replica } from '../../src/replica/replica.ts';

/** Its table `item` has the IDs from 1 to `depth`. */
export interface State {
  readonly depth: number;
  readonly checksum: string;
  readonly file: Buffer;
  /** See copy-format.ts. */
  readonly copy: Uint8Array;
  readonly successors: Map<number, Successor>;
}

export interface Successor {
  readonly entry: Uint8Array;
  readonly state: State;
}

export class StateTree {
  readonly root: State;
  readonly #path: string;

  /** `path` is used for temporary files. */
  constructor(path: string) {
    this.#path = path;
    createDatabaseFile(path);
    this.root = this.#read(0);
  }

  /** Returns a batch on top of `before`. Each value of `branch` gives a different one. */
  next(before: State, branch = 0): Successor {
    const successor = before.successors.get(branch) ?? this.#execute(before);
    before.successors.set(branch, successor);
    return successor;
  }

  #execute(before: State): Successor {
    writeFileSync(this.#path, before.file);
    rmSync(`${this.#path}-checksums`, { force: true });
    const file = ReplicaFile.open(this.#path);
    const replica = Replica.open(file);
    const text = `CREATE TABLE IF NOT EXISTS item (id); INSERT INTO item VALUES (${before.depth + 1})`;
    const { entry } = replica.execute([(writer) => writer.exec(text)], new Uint8Array(0));
    replica.apply(entry);
    file.close();
    return { entry, state: this.#read(before.depth + 1) };
  }

  #read(depth: number): State {
    const [file, checksum] = [readFileSync(this.#path), hashClosedFile(this.#path)];
    return { depth, checksum, file, copy: Buffer.concat([file, encodeCopyEnd(checksum)]), successors: new Map() };
  }
}
