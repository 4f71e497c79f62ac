/**
 * What a start has to know of the database file before it is opened, as two small files beside it:
 *
 * ```text
 *   db-ahead   is there while the file, as a copy of another node's, may be further than this node's log
 *   db-status  size and time of the file when the node closed it; or 'unverified', or 'corrupt'
 * ```
 */
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { syncDirectoryOf } from '../file/database-file.ts';

type Suspicion = 'unverified' | 'corrupt';

export class FileMarkers {
  readonly #path: string;
  #isAhead = false;

  /** `path`: of the database. */
  constructor(path: string) {
    this.#path = path;
  }

  get isAhead(): boolean {
    return this.#isAhead;
  }

  /**
   * - `intact`: the file is as this node left it, or does not exist;
   * - `unverified`: another program may have written to it while no node kept that out;
   * - `corrupt`: it is known to differ from that of the other nodes.
   */
  load(): 'intact' | Suspicion {
    const path = this.#path;
    this.#isAhead = existsSync(`${path}-ahead`);
    if (!existsSync(path)) {
      return 'intact';
    }
    const status = existsSync(`${path}-status`) ? readFileSync(`${path}-status`, 'utf8') : null;
    if (status === 'corrupt') {
      return status;
    }
    // A node that is killed leaves SQLite's log behind; the next program that closes the file removes it.
    const isUntouched = status === null ? existsSync(`${path}-wal`) : status === this.#stamp();
    return isUntouched ? 'intact' : 'unverified';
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

  /** The mark stays, also across restarts, until `markInUse`. */
  markSuspect(suspicion: Suspicion): void {
    writeFileSync(`${this.#path}-status`, suspicion, { flush: true });
    syncDirectoryOf(this.#path);
  }

  markInUse(): void {
    rmSync(`${this.#path}-status`, { force: true });
  }

  /** A suspect file stays so. */
  markClosed({ isVerified = true }: { readonly isVerified?: boolean } = {}): void {
    if (!existsSync(`${this.#path}-status`)) {
      writeFileSync(`${this.#path}-status`, isVerified ? this.#stamp() : 'unverified');
    }
  }

  #stamp(): string {
    const { size, mtimeNs } = statSync(this.#path, { bigint: true });
    return `${size} ${mtimeNs} ${statSync(`${this.#path}-wal`, { throwIfNoEntry: false })?.size ?? 0}`;
  }
}
