/**
 * Which version of its requests a cluster applies: that of the last activation in the log, and 1 before any. A part of the
 * state, as the client sessions are, so that all nodes change at the same entry, and know it after a restart.
 */

import { CorruptionError } from '../base/errors.ts';
import type { MakeError } from '../codec/bytes.ts';
import { ByteReader, ByteWriter } from '../codec/bytes.ts';
import type { StateRecord } from '../ports/state-machine.ts';

const NAME = 'version';

export class RequestVersion {
  #current = 1;
  #isChanged = false;

  get current(): number {
    return this.#current;
  }

  /** It never goes back: what a newer version wrote an older one may not understand. */
  activate(version: number): void {
    if (version > this.#current) {
      this.#current = version;
      this.#isChanged = true;
    }
  }

  /** `null` while it is the first. */
  record(): StateRecord | null {
    if (this.#current === 1) {
      return null;
    }
    const writer = new ByteWriter(4);
    writer.u32(this.#current);
    return [NAME, writer.finish()];
  }

  /** As `record`, once after each change. */
  takeChange(): StateRecord | null {
    const isChanged = this.#isChanged;
    this.#isChanged = false;
    return isChanged ? this.record() : null;
  }

  /** @throws CorruptionError */
  load(records: Iterable<StateRecord>): void {
    this.#current = 1;
    this.#isChanged = false;
    for (const [name, bytes] of records) {
      if (name === NAME && bytes !== null) {
        const damaged: MakeError = (problem, cause) =>
          new CorruptionError(`the version of the requests is damaged: ${problem}`, cause);
        const reader = new ByteReader(bytes, damaged);
        this.#current = reader.u32();
        reader.end();
      }
    }
  }
}

export function isVersionRecord([name]: StateRecord): boolean {
  return name === NAME;
}
