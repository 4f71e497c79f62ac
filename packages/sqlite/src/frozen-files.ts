/** The copies of one database that are being read: each of them hears of every group. */
import { FrozenFile, type FrozenFileOptions } from './frozen-file.ts';
import type { Group } from './read-group.ts';

export class FrozenFiles {
  readonly #path: string;
  readonly #all = new Set<FrozenFile>();

  /** `path`: of the database. */
  constructor(path: string) {
    this.#path = path;
  }

  freeze(options: Omit<FrozenFileOptions, 'path' | 'onThaw'>): FrozenFile {
    const frozen: FrozenFile = new FrozenFile({
      ...options,
      path: `${this.#path}-aside`,
      onThaw: () => this.#all.delete(frozen),
    });
    this.#all.add(frozen);
    return frozen;
  }

  /** `readGroup` is called only if somebody wants to know. */
  putAside(readGroup: () => Group): void {
    if (this.#all.size === 0) {
      return;
    }
    const group = readGroup();
    for (const frozen of this.#all) {
      frozen.putAside(group);
    }
  }

  /** The database is closed. */
  end(): void {
    for (const frozen of this.#all) {
      frozen.end('the database was closed');
    }
  }
}
