/**
 * Two nodes that replicate each other's batches, and other connections that use their files concurrently. The seed
 * determines the steps. After each step, both nodes must show exactly the confirmed batches.
 */
import assert from 'node:assert/strict';
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { Random } from '../../../../test/support/random.ts';
import { decodeBatch } from '../../src/file/batch/batch-codec.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import type { Batch } from '../../src/file/page-reader.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { runSteps } from '../../src/file/steps.ts';
import type { PageCommit } from '../../src/file/wal-format.ts';
import { decodeWhole, encodeWhole } from '../support/replica.ts';
import { type Connection, type ConnectionThread, LocalConnection } from './connections.ts';
import {
  type Contents,
  changeAtRandom,
  FINGERPRINT_SQL,
  FIRST_CONTENTS,
  fingerprintOf,
  SCHEMA_SQL,
} from './contents.ts';
import { ModelNode, readSeen, type Seen } from './model-node.ts';
import type { ProcessReader } from './process-reader.ts';
import { verifyFile } from './verify-file.ts';

/** Number of steps, by kind. */
export type Tally = Map<string, number>;

export interface ModelOptions {
  readonly seed: number;
  readonly directory: string;
  readonly thread: ConnectionThread;
  readonly processReader: ProcessReader;
  readonly tally: Tally;
}

interface Snapshot {
  readonly node: ModelNode;
  readonly connection: Connection;
  readonly seen: Seen;
}

interface Pending {
  readonly node: ModelNode;
  readonly batch: Batch;
  readonly checksum: string;
  readonly contents: Contents;
}

class DeliberateRollback extends Error {}

export class Model {
  readonly #random: Random;
  readonly #options: ModelOptions;
  readonly #nodes: readonly [ModelNode, ModelNode];
  readonly #checkpointsPerMille: number;
  readonly #hasOtherProcess: boolean;
  readonly #hasOtherThread: boolean;
  readonly #snapshots: Snapshot[] = [];
  /** The replicated log, beginning with the batch of version 1. */
  readonly #log: PageCommit[] = [];
  /** The fingerprint of every batch that was executed, by nonce. */
  readonly #fingerprints = new Map<number, string>([[0, fingerprintOf(FIRST_CONTENTS)]]);
  readonly #confirmedNonces: number[] = [0];
  /** The checksum after each confirmed batch, as its writer computed it. */
  readonly #checksums: string[] = [];
  #contents: Contents = FIRST_CONTENTS;
  #pending: Pending | null = null;
  #nonce = 0;

  constructor(options: ModelOptions) {
    this.#options = options;
    this.#random = new Random(options.seed);
    const pageBytes = this.#random.pick([512, 512, 1024, 1024, 4096, 16_384]);
    this.#checkpointsPerMille = this.#random.pick([50, 100]);
    // Only some runs use another process or thread, because waiting for them is slow on a busy machine.
    this.#hasOtherProcess = this.#random.once(4);
    this.#hasOtherThread = this.#random.once(4);
    const paths = [join(options.directory, 'a'), join(options.directory, 'b')] as const;
    createDatabaseFile(paths[0], { pageBytes });
    const first = ReplicaFile.open(paths[0]);
    first.write((database) => database.exec(SCHEMA_SQL));
    first.confirm();
    this.#checksums.push(first.checksum);
    first.close();
    copyFileSync(...paths);
    this.#nodes = [new ModelNode(paths[0], pageBytes), new ModelNode(paths[1], pageBytes)];
  }

  async begin(): Promise<void> {
    await this.#readElsewhere(this.#random.pick(this.#nodes).path);
  }

  async step(): Promise<void> {
    const kind = this.#random.below(1000);
    if (kind < this.#checkpointsPerMille) {
      this.#checkpoint();
    } else if (kind < 200) {
      this.#openSnapshot();
    } else if (kind < 300) {
      this.#closeSnapshots(this.#random.below(3));
    } else if (kind < 350) {
      this.#checkSnapshots();
    } else if (kind < 360) {
      this.#writeFromOutside();
    } else if (kind < 363) {
      this.#restart();
    } else if (kind < 366) {
      await this.#crash();
    } else if (kind < 368) {
      await this.#replace();
    } else if (kind < 372) {
      this.#settle(this.#random.once(2));
      await this.#crash({ isInTransaction: true });
    } else {
      this.#write();
    }
    for (const node of this.#nodes) {
      assert.equal(node.readNonce(), this.#contents.nonce);
      assert.equal(node.file.checksum, this.#pending?.node === node ? this.#pending.checksum : this.#checksums.at(-1));
    }
    assert.equal(this.#random.pick(this.#nodes).readState().fingerprint, fingerprintOf(this.#contents));
  }

  /** Closes all readers, checkpoints, and checks that the files are byte-identical. */
  async end(): Promise<void> {
    this.#settle(true);
    await this.#readElsewhere(null);
    this.#closeSnapshots(0);
    for (const node of this.#nodes) {
      this.#verifyFile(node);
      assert.equal(node.file.checkpoint(), true);
      node.file.close();
    }
    const [left, right] = this.#nodes.map(({ path }) => readFileSync(path));
    assert.deepEqual(left, right);
  }

  /** Executes a batch on one node. It fails, stays pending for a while, loses to another batch, or is replicated. */
  #write(): void {
    if (this.#pending !== null && this.#random.once(2)) {
      this.#settle(this.#random.once(2));
    }
    const waiting = this.#pending;
    const node = waiting === null ? this.#random.pick(this.#nodes) : this.#other(waiting.node);
    const pending = this.#run(node, this.#random.once(20));
    if (pending === null) {
      return;
    }
    if (waiting !== null) {
      this.#count('undone because another came first');
      waiting.node.file.undo();
      this.#pending = null;
    } else if (this.#random.once(8)) {
      this.#pending = pending;
      return;
    }
    this.#pending = pending;
    this.#settle(waiting !== null || !this.#random.once(8));
  }

  #run(node: ModelNode, rollsBack: boolean): Pending | null {
    this.#nonce += 1;
    try {
      const { result: contents, batch } = node.file.write((database) => {
        const after = changeAtRandom(this.#random, database, this.#contents, this.#nonce);
        if (rollsBack) {
          throw new DeliberateRollback();
        }
        return after;
      });
      assert.ok(batch !== null);
      this.#fingerprints.set(contents.nonce, fingerprintOf(contents));
      // The pages of a large batch can be read only until the next checkpoint.
      const pages = batch.written.pages.map(({ number, bytes }) => ({ number, bytes: bytes.slice() }));
      const written = { ...batch.written, pages };
      return { node, batch: { ...batch, written }, contents, checksum: node.file.checksum };
    } catch (error) {
      if (!(error instanceof DeliberateRollback)) {
        throw error;
      }
      this.#count('rolled back');
      return null;
    }
  }

  /** Confirms or undoes the pending batch. */
  #settle(isConfirmed: boolean): void {
    if (this.#pending === null) {
      return;
    }
    const pending = this.#pending;
    const { node, batch } = pending;
    this.#pending = null;
    if (isConfirmed) {
      this.#count('replicated');
      const other = this.#other(node).file;
      if (pending.contents.nonce % 2 === 0) {
        other.append(decodeWhole(encodeWhole(batch), other));
      } else {
        runSteps(other.appendInSteps(decodeBatch(encodeWhole(batch), other), pending.checksum));
      }
      node.file.confirm();
      this.#confirm(pending);
    } else {
      this.#count('undone');
      node.file.undo();
    }
  }

  #confirm({ batch, contents, checksum }: Pending): void {
    this.#checksums.push(checksum);
    this.#contents = contents;
    this.#log.push(batch.written);
    this.#confirmedNonces.push(contents.nonce);
  }

  #openSnapshot(): void {
    if (this.#snapshots.length >= 6) {
      return;
    }
    this.#count('snapshots opened');
    const node = this.#random.pick(this.#nodes);
    const connection = this.#connect(node);
    connection.exec('BEGIN');
    this.#snapshots.push({ node, connection, seen: this.#see(connection) });
  }

  /** Closes snapshots until `left` remain. */
  #closeSnapshots(left: number): void {
    while (this.#snapshots.length > left) {
      const [snapshot] = this.#snapshots.splice(this.#random.below(this.#snapshots.length), 1);
      if (snapshot === undefined) {
        return;
      }
      assert.deepEqual(this.#see(snapshot.connection), snapshot.seen);
      snapshot.connection.exec('COMMIT');
      assert.equal(this.#see(snapshot.connection).fingerprint, this.#newest(snapshot.node));
      const columns = Object.keys(snapshot.connection.get('SELECT * FROM shape'));
      assert.deepEqual(columns, [(this.#pendingOn(snapshot.node) ?? this.#contents).column]);
      snapshot.connection.close();
    }
  }

  #checkSnapshots(): void {
    for (const { connection, seen } of this.#snapshots) {
      assert.deepEqual(this.#see(connection), seen);
    }
  }

  #checkpoint(): void {
    const node = this.#random.pick(this.#nodes);
    const isOwn = !this.#random.once(4);
    if (isOwn && this.#pendingOn(node) !== null) {
      return;
    }
    this.#count(isOwn ? 'checkpoints' : 'checkpoints by others');
    const by = isOwn ? null : this.#connect(node);
    by?.exec('PRAGMA busy_timeout = 0');
    node.checkpoint(by, this.#random.pick(['PASSIVE', 'FULL', 'RESTART', 'TRUNCATE']), this.#contents.version);
    by?.close();
  }

  /** Checks that another connection cannot write. */
  #writeFromOutside(): void {
    this.#count('foreign writes rejected');
    const connection = new LocalConnection(this.#random.pick(this.#nodes).path, 0);
    assert.throws(() => connection.exec('DELETE FROM item'), /database is locked/);
    connection.close();
  }

  #restart(): void {
    this.#settle(this.#random.once(2));
    this.#count('restarts');
    const node = this.#random.pick(this.#nodes);
    node.restart();
    this.#verifyFile(node);
  }

  async #crash({ isInTransaction = false } = {}): Promise<void> {
    if (!isInTransaction && this.#pending === null && this.#random.once(2)) {
      this.#pending = this.#run(this.#random.pick(this.#nodes), false);
    }
    const node = this.#pending?.node ?? this.#random.pick(this.#nodes);
    const isPowerCut = this.#random.once(2);
    this.#count(isPowerCut ? 'power cuts' : 'crashes');
    await this.#readElsewhere(null);
    this.#closeSnapshots(0);
    const waiting = this.#pendingOn(node) === null ? null : this.#pending;
    if (waiting !== null && this.#random.once(2)) {
      // The batch was committed, but the node crashed before it found out.
      this.#other(node).file.append(waiting.batch.written);
      this.#confirm(waiting);
    }
    if (waiting !== null) {
      this.#pending = null;
    }
    if (isInTransaction) {
      this.#leaveTransactionOpen(node);
    }
    // Use a separate generator: the number of values drawn depends on the WAL's length, and so on the readers' timing.
    node.crash(new Random(this.#random.below(2 ** 32)), isPowerCut);
    this.#catchUp(node, isPowerCut ? null : (waiting?.contents ?? this.#contents).nonce);
    this.#verifyFile(node);
    await this.#readElsewhere(this.#random.pick(this.#nodes).path);
  }

  /** Makes changes that must never become visible, and enough of them that SQLite writes some to the WAL. */
  #leaveTransactionOpen(node: ModelNode): void {
    this.#count('crashes in an open transaction');
    this.#nonce += 1;
    const database = node.file.begin();
    changeAtRandom(this.#random, database, this.#contents, this.#nonce);
    database.exec('PRAGMA cache_size = 5; CREATE TABLE spilled AS SELECT zeroblob(200000)');
  }

  /** Replaces one node's file with a copy of the other's, which is read in chunks while both keep writing. */
  async #replace(): Promise<void> {
    const node = this.#random.pick(this.#nodes);
    const [copy, { version, nonce }] = [this.#other(node).file.openSnapshot(), this.#contents];
    const chunks: Uint8Array[] = [];
    const readOn = (pagesMax: number): boolean => {
      const chunk = copy.readNext(pagesMax);
      chunks.push(chunk ?? new Uint8Array(0));
      return chunk !== null;
    };
    for (let count = this.#random.below(16); count > 0; count -= 1) {
      readOn(this.#random.below(4) + 1);
      if (this.#random.once(3)) {
        this.#checkpoint();
      } else {
        this.#write();
      }
    }
    while (readOn(100)) {
      this.#write();
    }
    copy.close();
    this.#settle(this.#random.once(2));
    this.#closeSnapshots(0);
    await this.#readElsewhere(null);
    this.#count('replaced by a copy');
    await node.replace(Readable.from(chunks), version);
    assert.equal(node.readState().nonce, nonce);
    for (const commit of this.#log.slice(version)) {
      node.file.append(commit);
    }
    this.#verifyFile(node);
    await this.#readElsewhere(this.#random.pick(this.#nodes).path);
  }

  /** Undoes a batch that is not in the log, and reapplies the batches that the node lost. */
  #catchUp(node: ModelNode, nonce: number | null): void {
    const found = node.readState();
    assert.equal(found.fingerprint, this.#fingerprints.get(found.nonce));
    if (nonce !== null) {
      assert.equal(found.nonce, nonce);
    }
    if (!this.#confirmedNonces.includes(found.nonce)) {
      this.#count('undone after a crash');
      assert.ok(node.file.resume() !== null);
      node.file.undo();
    }
    const version = this.#confirmedNonces.indexOf(node.readState().nonce);
    assert.ok(version >= node.durableVersion, `version ${node.durableVersion} was durable, ${version} is left`);
    // As `Replica.verifyChecksum` does: a checkpoint by another connection leaves the saved hashes outdated.
    if (node.file.checksum !== this.#checksums[version]) {
      this.#count('hashed again after a crash');
      node.file.rehash();
    }
    for (const commit of this.#log.slice(version)) {
      node.file.append(commit);
    }
  }

  #verifyFile(node: ModelNode): void {
    this.#count('verified');
    node.file.verifyPages(1, node.file.pageCount);
    verifyFile(node.file.reader, node.path, this.#newest(node));
  }

  #connect(node: ModelNode): Connection {
    const isLocal = !this.#hasOtherThread || this.#random.once(2);
    return isLocal ? new LocalConnection(node.path) : this.#options.thread.open(node.path);
  }

  async #readElsewhere(path: string | null): Promise<void> {
    if (this.#hasOtherProcess) {
      await this.#options.processReader.read(path);
    }
  }

  /** Checks that a connection sees the result of some batch, confirmed or not. */
  #see(connection: Connection): Seen {
    const seen = readSeen(connection.get(FINGERPRINT_SQL));
    assert.equal(seen.fingerprint, this.#fingerprints.get(seen.nonce));
    return seen;
  }

  /** The fingerprint that other connections see on a node, including its pending batch. */
  #newest(node: ModelNode): string {
    return fingerprintOf(this.#pendingOn(node) ?? this.#contents);
  }

  #pendingOn(node: ModelNode): Contents | null {
    return this.#pending?.node === node ? this.#pending.contents : null;
  }

  #other(node: ModelNode): ModelNode {
    return node === this.#nodes[0] ? this.#nodes[1] : this.#nodes[0];
  }

  #count(what: string): void {
    this.#options.tally.set(what, (this.#options.tally.get(what) ?? 0) + 1);
  }
}
