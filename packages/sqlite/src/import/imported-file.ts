/** A copy of an existing database, in the shape in which nodes have theirs, from which its pages are taken. */
import { rmSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { PAGE_BYTES } from '../database-file.ts';
import { movePosition, type NextPosition, NO_GROUP_ID } from '../replica/position.ts';
import { ReplicaFile } from '../replica-file.ts';
import type { Page, PageCommit } from '../wal/wal-format.ts';
import { writeOffset } from './position-offset.ts';

export class ImportedFile {
  readonly #file: ReplicaFile;
  readonly #path: string;

  private constructor(file: ReplicaFile, path: string) {
    this.#file = file;
    this.#path = path;
  }

  /**
   * Copies the database `source`, which may be in use, to `path`, where nothing must be that counts.
   * @throws TypeError when it has no tables, or its texts are not UTF-8; SQLite's error when it is no database
   */
  static copy(source: string, path: string): ImportedFile {
    removeCopy(path);
    const database = new DatabaseSync(source, { readOnly: true });
    try {
      const { encoding } = database.prepare('PRAGMA encoding').get() ?? {};
      if (encoding !== 'UTF-8') {
        throw new TypeError(`${source} has texts in ${encoding}: make them UTF-8 first`);
      }
      const table = database.prepare("SELECT 1 FROM sqlite_schema WHERE name NOT LIKE 'zlayer^_%' ESCAPE '^'").get();
      if (table === undefined) {
        throw new TypeError(`${source} has no tables`);
      }
      database.exec(`PRAGMA page_size = ${PAGE_BYTES}`);
      // For the copy. If the database has it already, this would write into it.
      if (database.prepare('PRAGMA auto_vacuum').get()?.['auto_vacuum'] === 0) {
        database.exec('PRAGMA auto_vacuum = incremental');
      }
      database.prepare('VACUUM INTO ?').run(path);
    } finally {
      database.close();
    }
    const file = ReplicaFile.open(path);
    const imported = new ImportedFile(file, path);
    try {
      file.write(writeOffset);
    } catch (error) {
      imported.remove();
      throw error;
    }
    file.keep();
    // So that its last change is a small one.
    imported.finish({ previousId: NO_GROUP_ID, appliedBefore: new Uint8Array(0), turnMs: 0 });
    return imported;
  }

  get pageCount(): number {
    return this.#file.pageCount;
  }

  /** From `first` on, `count` at most. */
  readPages(first: number, count: number): readonly Page[] {
    const length = Math.max(0, Math.min(count, this.pageCount - first + 1));
    return Array.from({ length }, (_, index) => this.#file.readPage(first + index));
  }

  /** Gives the copy its place in the replicated log, and returns what that changed. */
  finish(next: NextPosition): { readonly groupId: string; readonly changed: PageCommit } {
    const { result: groupId, group } = this.#file.write((writer) => movePosition(writer, next));
    if (group === null) {
      throw new TypeError('a group without its position');
    }
    this.#file.keep();
    return { groupId, changed: group.written };
  }

  remove(): void {
    this.#file.close();
    removeCopy(this.#path);
  }
}

export function removeCopy(path: string): void {
  for (const end of ['', '-journal', '-wal', '-shm']) {
    rmSync(`${path}${end}`, { force: true });
  }
}
