/**
 * What a start has to know of the database file before it is opened, as two small files beside it:
 *
 * ```text
 *   db-ahead   is there while the file, as a copy of another node's, may be further than this node's log
 *   db-seal    size and time of the file when the node closed it; empty if the file is in doubt
 * ```
 */
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { syncDirectoryOf } from '../sync-directory.ts';

export class FileMarks {
  readonly #path: string;
  #isAhead = false;

  /** `path`: of the database. */
  constructor(path: string) {
    this.#path = path;
  }

  get isAhead(): boolean {
    return this.#isAhead;
  }

  /** Returns whether another program may have written into the file while no node kept it out. */
  load(): boolean {
    const path = this.#path;
    this.#isAhead = existsSync(`${path}-ahead`);
    if (!existsSync(path)) {
      return false;
    }
    // A node that is killed leaves SQLite's log behind; the next program that closes the file removes it.
    return existsSync(`${path}-seal`)
      ? readFileSync(`${path}-seal`, 'utf8') !== this.#stamp()
      : !existsSync(`${path}-wal`);
  }

  markAhead(): void {
    writeFileSync(`${this.#path}-ahead`, '');
    syncDirectoryOf(this.#path);
    this.#isAhead = true;
  }

  markCaughtUp(): void {
    rmSync(`${this.#path}-ahead`, { force: true });
    this.#isAhead = false;
  }

  markDoubtful(): void {
    writeFileSync(`${this.#path}-seal`, '');
  }

  markInUse(): void {
    rmSync(`${this.#path}-seal`, { force: true });
  }

  /** A file that is doubtful stays so. */
  markClosed(): void {
    if (!existsSync(`${this.#path}-seal`)) {
      writeFileSync(`${this.#path}-seal`, this.#stamp());
    }
  }

  #stamp(): string {
    const { size, mtimeNs } = statSync(this.#path, { bigint: true });
    return `${size} ${mtimeNs} ${statSync(`${this.#path}-wal`, { throwIfNoEntry: false })?.size ?? 0}`;
  }
}
