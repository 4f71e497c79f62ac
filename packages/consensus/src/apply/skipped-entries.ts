/**
 * Entries with a request of a client session that was not applied, because it had been before, or came too late.
 * Whoever reads the requests in the log must leave them out. The same on every node, as the session table is.
 */

import { CorruptionError } from '../base/errors.ts';
import { ByteReader, ByteWriter } from '../codec/bytes.ts';
import type { LogIndex } from '../core/ids.ts';
import type { StateRecord } from '../ports/state-machine.ts';

/** So many are remembered, the newest: far more than a log has that is purged now and then. */
const KEPT_MAX = 4096;

const NAME = 'skipped';

export class SkippedEntries {
  /** In ascending order. */
  readonly #indexes = new Set<LogIndex>();
  #forgottenUpTo: LogIndex = 0;
  #isChanged = false;

  add(index: LogIndex): void {
    this.#indexes.add(index);
    this.#isChanged = true;
    if (this.#indexes.size > KEPT_MAX) {
      const [oldest = 0] = this.#indexes;
      this.#indexes.delete(oldest);
      this.#forgottenUpTo = oldest;
    }
  }

  has(index: LogIndex): boolean {
    return this.#indexes.has(index);
  }

  /** Of the entries up to here nobody knows any more. */
  get forgottenUpTo(): LogIndex {
    return this.#forgottenUpTo;
  }

  /** `null` if there never was one. */
  record(): StateRecord | null {
    if (this.#indexes.size === 0) {
      return null;
    }
    const writer = new ByteWriter(8 * (this.#indexes.size + 1));
    writer.counter(this.#forgottenUpTo);
    for (const index of this.#indexes) {
      writer.counter(index);
    }
    return [NAME, writer.finish()];
  }

  /** As `record`, once after each change. */
  takeChange(): StateRecord | null {
    const record = this.#isChanged ? this.record() : null;
    this.#isChanged = false;
    return record;
  }

  /** Takes over what is among these records. @throws CorruptionError */
  load(records: readonly StateRecord[]): void {
    this.#indexes.clear();
    this.#forgottenUpTo = 0;
    this.#isChanged = false;
    const bytes = records.find(isSkippedRecord)?.[1] ?? null;
    if (bytes === null) {
      return;
    }
    const reader = new ByteReader(
      bytes,
      (problem) => new CorruptionError(`the skipped entries are damaged: ${problem}`),
    );
    this.#forgottenUpTo = reader.counter();
    while (reader.remaining > 0) {
      this.#indexes.add(reader.counter());
    }
  }
}

export function isSkippedRecord([name]: StateRecord): boolean {
  return name === NAME;
}
