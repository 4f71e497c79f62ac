/** Nodes that share a log in memory, which each of them applies when the test says so. */
import { DatabaseSync } from 'node:sqlite';
import type { TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { runStatement } from '../../src/database/transaction.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { decodeEnvelope, encodeEnvelope } from '../../src/replica/envelope.ts';
import type { OpenTransaction } from '../../src/replica/open-transaction.ts';
import { type ApplyOutcome, Replica } from '../../src/replica/replica.ts';
import { TransactionQueue } from '../../src/replica/transaction-queue.ts';
import type { TransactionHandle } from '../../src/replica/waiting-transaction.ts';
import { Connection } from '../../src/sql/connection.ts';
import type { Sql } from '../../src/sql/sql.ts';
import { newPath } from '../support/replica.ts';

export class SharedLogNode {
  readonly path: string;
  readonly #log: Uint8Array[];
  readonly #tokenTimeoutMs: number;
  /** Do entries travel in parts, as those that are too large? */
  hasParts = false;
  #applied = 0;
  #file: ReplicaFile;
  #queue: TransactionQueue;

  constructor(t: TestContext, log: Uint8Array[], tokenTimeoutMs: number) {
    this.path = newPath(t);
    this.#log = log;
    this.#tokenTimeoutMs = tokenTimeoutMs;
    createDatabaseFile(this.path);
    [this.#file, this.#queue] = this.#open();
  }

  get file(): ReplicaFile {
    return this.#file;
  }

  run<T>(run: (writer: DatabaseSync) => T): Promise<T> {
    return this.start(run).done;
  }

  start<T>(run: (writer: DatabaseSync) => T): TransactionHandle<T> {
    return this.#queue.start(run);
  }

  /** A statement, which another node may run. */
  send(query: Sql): TransactionHandle<unknown> {
    const statement = { method: 'all', query, idempotency: null } as const;
    return this.#queue.start((writer) => runStatement(Connection.of(writer), statement), { statement });
  }

  startOpen(limitMs: number): TransactionHandle<OpenTransaction> {
    return this.#queue.startOpen(limitMs);
  }

  /** To be closed then. */
  takeTokenAndCrash(holdMs: number): void {
    const { entry: batch } = Replica.open(this.#file).execute([], new Uint8Array(4), { holdMs });
    this.#log.push(encodeEnvelope({ sender: '0'.repeat(16), wantsToken: false, batch }));
  }

  /** Entries that are in the log and not applied here. */
  get behind(): number {
    return this.#log.length - this.#applied;
  }

  /** As if one of the newest entries had been proposed twice. */
  repeat(age: number): void {
    this.#log.push(...this.#log.slice(-1 - age).slice(0, 1));
  }

  /** As if the newest entry had come before the one that it follows. */
  swapNewest(): void {
    this.#log.push(...this.#log.splice(-2).reverse());
  }

  /** Applies the next entry, if there is one. With `mayWait` the file need not get it at once. */
  applyNext(mayWait: boolean = false): ApplyOutcome | null {
    const entry = this.#log[this.#applied];
    if (entry === undefined) {
      return null;
    }
    this.#applied += 1;
    return this.#queue.apply(entry, null, mayWait);
  }

  /** Starts again with what is in its file; transactions that wait are never answered. */
  restart(): void {
    // As long as another connection is open SQLite leaves the log of the file as a crash would.
    const other = new DatabaseSync(this.path);
    other.prepare('SELECT count(*) FROM sqlite_schema').get();
    this.#file.close();
    [this.#file, this.#queue] = this.#open();
    other.close();
  }

  #open(): [ReplicaFile, TransactionQueue] {
    const file = ReplicaFile.open(this.path);
    const replica = Replica.recover(file);
    this.#applied = Buffer.from(replica.position.appliedBefore ?? [0, 0, 0, 0]).readUInt32LE();
    const appliedState = (): Uint8Array => Buffer.from(Uint32Array.of(this.#applied).buffer);
    const append = (entry: Uint8Array): void => {
      const sent = decodeEnvelope(entry);
      const batches = this.hasParts && sent.batch.byteLength > 0 ? replica.split(sent.batch) : [sent.batch];
      this.#log.push(...batches.map((batch) => encodeEnvelope({ ...sent, batch })));
    };
    const log = { append, appliedState };
    return [file, new TransactionQueue(replica, log, { tokenTimeoutMs: this.#tokenTimeoutMs })];
  }
}

const CREATE = 'CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER)';

/** Nodes that all have an empty table of accounts. */
export async function openNodes(
  t: TestContext,
  count: number,
  tokenTimeoutMs: number = 0,
): Promise<readonly [SharedLogNode, ...SharedLogNode[]]> {
  const log: Uint8Array[] = [];
  const first = new SharedLogNode(t, log, tokenTimeoutMs);
  const nodes = [first, ...Array.from({ length: count - 1 }, () => new SharedLogNode(t, log, tokenTimeoutMs))] as const;
  const created = first.run((writer) => writer.exec(CREATE));
  await applyAll(nodes);
  await created;
  return nodes;
}

export async function applyAll(nodes: readonly SharedLogNode[]): Promise<void> {
  do {
    for (const node of nodes) {
      while (node.applyNext() !== null) {}
    }
    await setImmediate();
  } while (nodes.some(({ behind }) => behind > 0));
}

/** For what needs time besides: a node waits a moment before it gives its turn away. */
export async function applyUntil<T>(nodes: readonly SharedLogNode[], result: Promise<T>): Promise<T> {
  let isSettled = false;
  const end = (): void => {
    isSettled = true;
  };
  result.then(end, end);
  while (!isSettled) {
    await applyAll(nodes);
  }
  return await result;
}
