import { DatabaseSync } from 'node:sqlite';
import type { TestContext } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import {
  type BackupStore,
  type Database,
  listBackups,
  type RecoverOptions,
  recoverDatabase,
  sql,
} from '../../src/index.ts';
import { CONFIG, IN_THIS_THREAD, type TestOptions } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';

export class MemoryStore implements BackupStore {
  readonly objects: Map<string, Uint8Array> = new Map();
  /** Awaited before each `put`, `list` and `delete`, to make it fail or wait. */
  before: (method: string, key: string) => unknown = () => undefined;

  /** The keys whose download always breaks off. */
  readonly unreadable: Set<string> = new Set();

  keysIn(prefix: string): string[] {
    return [...this.objects.keys()].filter((key) => key.startsWith(prefix)).sort();
  }

  async put(key: string, bytes: Uint8Array): Promise<void> {
    await this.before('put', key);
    this.objects.set(key, bytes);
  }

  async get(key: string): Promise<Uint8Array | null> {
    if (this.unreadable.has(key)) {
      throw new Error('the body broke off');
    }
    return this.objects.get(key) ?? null;
  }

  async *list(prefix: string): AsyncIterable<string> {
    await this.before('list', prefix);
    // By age, as the S3 server of rclone 1.73 lists them.
    yield* [...this.objects.keys()].filter((key) => key.startsWith(prefix));
  }

  async delete(keys: readonly string[]): Promise<void> {
    await this.before('delete', keys[0] ?? '');
    for (const key of keys) {
      this.objects.delete(key);
    }
  }
}

export function backingUpTo(store: string | BackupStore, backup: object = {}): TestOptions {
  const migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, data BLOB)' };
  return {
    ...IN_THIS_THREAD,
    migrations,
    config: { ...CONFIG, handoverTimeoutMs: 60_000 },
    backup: { store, intervalMs: 10, ...backup },
  };
}

export function untilStored(store: string | BackupStore, position: number): Promise<void> {
  return until(async () => (await listBackups(store)).some(({ to }) => to.position >= position));
}

/** Resolves with the position after the insert. */
export async function insert(database: Database, id: number, bytes: number = 10): Promise<number> {
  await database.run(sql`INSERT INTO item VALUES (${id}, randomblob(${bytes}))`);
  return database.position;
}

/** Recovers a file, checks its integrity, and returns the IDs of its items. */
export async function recoverIds(t: TestContext, options: Omit<RecoverOptions, 'to'>): Promise<unknown[]> {
  const to = `${newPath(t)}-recovered`;
  await recoverDatabase({ ...options, to });
  return idsIn(to);
}

export function idsIn(path: string): unknown[] {
  const file = new DatabaseSync(path);
  try {
    const verdict = file.prepare('PRAGMA integrity_check').get()?.['integrity_check'];
    const rows = file.prepare('SELECT id FROM item ORDER BY id').all();
    return verdict === 'ok' ? rows.map(({ id }) => id) : [verdict];
  } finally {
    file.close();
  }
}
