/** Stored data from one release, which every later release must be able to read. */

/** One directory with data of one kind. */
export interface GoldenStore {
  readonly name: string;
  /** Writes the data deterministically. */
  make(directory: string): Promise<void>;
  /** Returns the directory's contents as JSON. May modify the directory. */
  read(directory: string): Promise<unknown>;
}
