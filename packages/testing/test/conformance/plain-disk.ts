/** A minimal disk that loses unsynced writes: a single file of lines, used by the deliberately broken stores. */

import { crc32 } from 'node:zlib';
import { FaultSwitch } from '../../src/conformance/fault-switch.ts';
import type { Fixture } from '../../src/conformance/fixture.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import type { DiskFault, DiskOperation } from '../../src/simulated/disk/disk-faults.ts';

export class PlainDisk {
  readonly faults: FaultSwitch = new FaultSwitch();
  /** The lines that readers see. */
  lines: string[] = [];
  /** Number of leading lines that are durable. */
  durableCount = 0;
  /** The process that holds the lock. */
  owner: PlainProcess | null = null;
  /** Identifies the log that this data belongs to. */
  logOwner: string | null = null;

  /**
   * One crash in three kills only the process, and unsynced lines stay unsynced. The others are power failures, which
   * lose some unsynced lines and may tear one.
   */
  crash(seed: number): void {
    this.owner = null;
    this.faults.thaw();
    if (seed % 3 === 2) {
      return;
    }
    const random = new SeededRandom(seed);
    const kept = random.integer(this.durableCount, this.lines.length);
    const torn = this.lines[kept];
    this.lines.length = kept;
    if (torn !== undefined && random.chance(0.5)) {
      this.lines.push(torn.slice(0, random.integer(1, torn.length - 1)));
    }
    this.durableCount = this.lines.length;
  }

  /** Flips one bit of a line. */
  flip(position: number, seed: number): void {
    const line = this.lines[position] ?? '';
    const at = (seed * 7919) % line.length;
    const flipped = String.fromCharCode(line.charCodeAt(at) ^ (1 << (seed % 7)));
    this.lines[position] = line.slice(0, at) + flipped + line.slice(at + 1);
  }

  remove(position: number): void {
    this.lines.splice(position, 1);
    this.durableCount = this.lines.length;
  }
}

/** One process's view of the disk. After the process crashes, its calls have no effect and never complete. */
export class PlainProcess {
  readonly disk: PlainDisk;
  isAlive = true;

  constructor(disk: PlainDisk) {
    this.disk = disk;
  }

  async write(line: string): Promise<void> {
    await this.#operation({ type: 'write', path: 'journal', bytes: line.length }, (fault) => {
      this.disk.lines.push(fault === null ? line : line.slice(0, fault.doneBytes));
    });
  }

  async sync(): Promise<void> {
    await this.#operation({ type: 'sync', path: 'journal', bytes: 0 }, (fault) => {
      // As on a real disk, a failed sync drops the unsynced data, and the next sync reports no error.
      if (fault !== null) {
        this.disk.lines.length = this.disk.durableCount;
      }
      this.disk.durableCount = this.disk.lines.length;
    });
  }

  /** Truncates the file to its first lines. The change is durable when the promise resolves. */
  async cut(count: number): Promise<void> {
    await this.#operation({ type: 'truncate', path: 'journal', bytes: 0 }, () => {
      this.disk.lines.length = count;
      this.disk.durableCount = count;
    });
  }

  async #operation(operation: DiskOperation, perform: (fault: DiskFault | null) => void): Promise<void> {
    await Promise.resolve();
    const fault = await this.disk.faults.before(operation);
    if (!this.isAlive) {
      await new Promise(() => {});
    }
    perform(fault);
    if (fault !== null) {
      throw fault.error;
    }
  }
}

/** A fixture on a `PlainDisk`, with every capability except `corruption`. */
export function plainFixture<Store>(
  make: (process: PlainProcess) => Store,
): Required<Omit<Fixture<Store>, 'remove'>> & { readonly disk: PlainDisk } {
  const disk = new PlainDisk();
  let current: PlainProcess | null = null;
  return {
    disk,
    location: 'journal',
    make: () => {
      current = new PlainProcess(disk);
      return make(current);
    },
    crash: (seed) => {
      if (current !== null) {
        current.isAlive = false;
      }
      disk.crash(seed);
    },
    freezeAfter: (operations) => disk.faults.freezeAfter(operations),
    failNext: (fault) => disk.faults.failNext(fault),
    clearFaults: () => disk.faults.clearFaults(),
  };
}

/** Encodes values as checksummed lines of text, for stores on a `PlainDisk`. */

/** Preserves byte arrays and Maps. */
export function encodeLine(value: unknown): string {
  const text = JSON.stringify(value, (_, part: unknown) => {
    if (part instanceof Uint8Array) {
      return { bytes: Buffer.from(part).toString('base64') };
    }
    return part instanceof Map ? { map: [...part] } : part;
  });
  return `${crc32(text)} ${text}`;
}

/** Returns `null` if the line is corrupt. The caller supplies the type. */
export function decodeLine<Value>(line: string): Value | null {
  const end = line.indexOf(' ');
  const text = line.slice(end + 1);
  return line.slice(0, end) === String(crc32(text)) ? parseLine(text) : null;
}

/** Decodes without verifying the checksum. */
export function parseLine<Value>(text: string): Value {
  return JSON.parse(text, (_, part) => {
    if (typeof part?.bytes === 'string') {
      return new Uint8Array(Buffer.from(part.bytes, 'base64'));
    }
    return Array.isArray(part?.map) ? new Map(part.map) : part;
  });
}
