/** Nodes that share a log in memory, which each of them applies when the test says so. */
import { DatabaseSync } from 'node:sqlite';
import type { TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { runStatement } from '../../src/database/statement.ts';
import { createDatabaseFile } from '../../src/database-file.ts';
import type { OpenTransaction } from '../../src/replica/open-transaction.ts';
import { type Applied, Replica } from '../../src/replica/replica.ts';
import { decodeSent, encodeSent } from '../../src/replica/sent-entry.ts';
import type { Started } from '../../src/replica/started.ts';
import { TransactionQueue } from '../../src/replica/transaction-queue.ts';
import { ReplicaFile } from '../../src/replica-file.ts';
import { Connection } from '../../src/sql/connection.ts';
import type { Sql } from '../../src/sql/sql.ts';
import { newPath } from '../support/replica.ts';

export class SharedLogNode {
  readonly path: string;
  readonly #log: Uint8Array[];
  readonly #patienceMs: number;
  /** Do entries travel in parts, as those that are too large? */
  hasParts = false;
  #applied = 0;
  #file: ReplicaFile;
  #queue: TransactionQueue;

  constructor(t: TestContext, log: Uint8Array[], patienceMs: number) {
    this.path = newPath(t);
    this.#log = log;
    this.#patienceMs = patienceMs;
    createDatabaseFile(this.path);
    [this.#file, this.#queue] = this.#open();
  }

  get file(): ReplicaFile {
    return this.#file;
  }

  run<T>(run: (writer: DatabaseSync) => T): Promise<T> {
    return this.start(run).done;
  }

  start<T>(run: (writer: DatabaseSync) => T): Started<T> {
    return this.#queue.start(run);
  }

  /** A statement, which another node may run. */
  send(query: Sql): Started<unknown> {
    const statement = { method: 'all', query, remembering: null } as const;
    return this.#queue.start((writer) => runStatement(Connection.of(writer), statement), { statement });
  }

  startOpen(limitMs: number): Started<OpenTransaction> {
    return this.#queue.startOpen(limitMs);
  }

  /** To be closed then. */
  takeTurnAndDie(turnMs: number): void {
    const { entry: group } = Replica.open(this.#file).execute([], new Uint8Array(4), { turnMs });
    this.#log.push(encodeSent({ sender: '0'.repeat(16), wantsTurn: false, group }));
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
  applyNext(mayWait: boolean = false): Applied | null {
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
      const sent = decodeSent(entry);
      const groups = this.hasParts && sent.group.byteLength > 0 ? replica.split(sent.group) : [sent.group];
      this.#log.push(...groups.map((group) => encodeSent({ ...sent, group })));
    };
    const log = { append, appliedState };
    return [file, new TransactionQueue(replica, log, { patienceMs: this.#patienceMs })];
  }
}

const CREATE = 'CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER)';

/** Nodes that all have an empty table of accounts. */
export async function openNodes(
  t: TestContext,
  count: number,
  patienceMs: number = 0,
): Promise<readonly [SharedLogNode, ...SharedLogNode[]]> {
  const log: Uint8Array[] = [];
  const first = new SharedLogNode(t, log, patienceMs);
  const nodes = [first, ...Array.from({ length: count - 1 }, () => new SharedLogNode(t, log, patienceMs))] as const;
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
  let isOver = false;
  const end = (): void => {
    isOver = true;
  };
  result.then(end, end);
  while (!isOver) {
    await applyAll(nodes);
  }
  return await result;
}
