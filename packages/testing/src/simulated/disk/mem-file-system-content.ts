/** The contents of a simulated file: the durable bytes, and the changes that are only in the page cache. */
import type { Random } from 'zlayer-consensus/ports';

/** Sector writes are atomic: a power failure can occur between two sectors, but not within one. */
const SECTOR_BYTES = 512;

type Change =
  | { readonly type: 'write'; readonly position: number; readonly bytes: Uint8Array }
  | { readonly type: 'resize'; readonly sizeBytes: number };

interface PendingChange {
  readonly change: Change;
  /** True if a sync of this change has failed. Readers still see the change, but no later sync makes it durable. */
  isLost: boolean;
}

export class FileContent {
  readonly #current: GrowingBytes;
  readonly #durable: GrowingBytes;
  #pending: PendingChange[] = [];

  constructor(bytes: Uint8Array = new Uint8Array()) {
    this.#current = new GrowingBytes(bytes);
    this.#durable = new GrowingBytes(bytes);
  }

  get sizeBytes(): number {
    return this.#current.sizeBytes;
  }

  /** Returns a copy of the bytes. */
  read(position: number, length: number): Uint8Array {
    return this.#current.slice(position, length);
  }

  write(position: number, bytes: Uint8Array): void {
    if (bytes.byteLength > 0) {
      this.#change({ type: 'write', position, bytes: bytes.slice() });
    }
  }

  truncate(sizeBytes: number): void {
    if (sizeBytes !== this.sizeBytes) {
      this.#change({ type: 'resize', sizeBytes });
    }
  }

  sync(): void {
    for (const { change, isLost } of this.#pending) {
      if (!isLost) {
        apply(this.#durable, change);
      }
    }
    this.#pending = [];
  }

  /**
   * Makes this range durable, and extends the durable size to include it, as a write with `O_DSYNC` does. If a change
   * of the file's size by `truncate` is pending, the whole file is synced.
   */
  syncRange(position: number, length: number): void {
    if (this.#pending.some(({ change }) => change.type === 'resize')) {
      this.sync();
    } else if (length > 0) {
      this.#durable.put(position, this.read(position, length));
      this.#pending = this.#pending.flatMap(({ change, isLost }) =>
        outside(change, position, position + length).map((part) => ({ change: part, isLost })),
      );
    }
  }

  /** Fails a sync: the first `doneBytes` of pending data become durable, and the rest never will. */
  failSync(doneBytes: number): void {
    let leftBytes = doneBytes;
    for (const pending of this.#pending) {
      const { change } = pending;
      if (!pending.isLost && change.type === 'write' && leftBytes > 0) {
        const done = change.bytes.subarray(0, leftBytes);
        this.#durable.put(change.position, done);
        leftBytes -= done.byteLength;
      }
      pending.isLost = true;
    }
  }

  /** Flips a bit both on disk and in the page cache. */
  flipBit(position: number): void {
    const at = Math.floor(position / 8);
    const mask = 1 << (position % 8);
    if (at >= this.sizeBytes) {
      throw new RangeError(`bit ${position} is beyond the ${this.sizeBytes} bytes of the file`);
    }
    this.#current.flip(at, mask);
    this.#durable.flip(at, mask);
    for (const { change } of this.#pending) {
      if (change.type !== 'write' || at < change.position) {
        continue;
      }
      const byte = change.bytes[at - change.position];
      if (byte !== undefined) {
        change.bytes[at - change.position] = byte ^ mask;
      }
    }
  }

  /** Returns the contents after a power failure: the synced data, plus some unsynced data if `random` is given. */
  survivor(random: Random | null): FileContent {
    const bytes = new GrowingBytes(this.#durable.slice(0, this.#durable.sizeBytes));
    const changes = this.#pending.map(({ change }) => change);
    const survivingChanges = random === null ? [] : someOf(changes, random);
    for (const change of survivingChanges) {
      apply(bytes, change);
    }
    return new FileContent(bytes.slice(0, bytes.sizeBytes));
  }

  #change(change: Change): void {
    apply(this.#current, change);
    this.#pending.push({ change, isLost: false });
  }
}

function apply(bytes: GrowingBytes, change: Change): void {
  if (change.type === 'write') {
    bytes.put(change.position, change.bytes);
  } else {
    bytes.resize(change.sizeBytes);
  }
}

/** Returns the parts of a write that lie before `start`, or from `end` on. */
function outside(change: Change, start: number, end: number): readonly Change[] {
  if (change.type === 'resize') {
    return [change];
  }
  const { position, bytes } = change;
  const after = Math.max(position, end);
  return [
    { type: 'write' as const, position, bytes: bytes.subarray(0, Math.max(0, start - position)) },
    { type: 'write' as const, position: after, bytes: bytes.subarray(after - position) },
  ].filter((part) => part.bytes.byteLength > 0);
}

/** Picks the surviving changes: none, all, a prefix with a torn last write, or an arbitrary subset of sectors. */
function someOf(changes: readonly Change[], random: Random): readonly Change[] {
  switch (Math.floor(random.next() * 4)) {
    case 0:
      return [];
    case 1:
      return changes;
    case 2: {
      const count = Math.floor(random.next() * (changes.length + 1));
      const torn = changes.slice(count, count + 1).flatMap(inSectors);
      return [...changes.slice(0, count), ...torn.slice(0, Math.floor(random.next() * (torn.length + 1)))];
    }
    default:
      return changes.flatMap(inSectors).filter(() => random.next() < 0.5);
  }
}

function inSectors(change: Change): readonly Change[] {
  if (change.type === 'resize') {
    return [change];
  }
  const { position, bytes } = change;
  const parts: Change[] = [];
  let start = 0;
  while (start < bytes.byteLength) {
    const restOfSectorBytes = SECTOR_BYTES - ((position + start) % SECTOR_BYTES);
    const end = start + restOfSectorBytes;
    parts.push({ type: 'write', position: position + start, bytes: bytes.subarray(start, end) });
    start = end;
  }
  return parts;
}

/** A growable byte array. Writing past the end fills the gap with zeros. */
class GrowingBytes {
  #bytes: Uint8Array;
  #sizeBytes: number;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes.slice();
    this.#sizeBytes = bytes.byteLength;
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  slice(position: number, length: number): Uint8Array {
    return this.#bytes.slice(position, Math.min(position + length, this.#sizeBytes));
  }

  put(position: number, bytes: Uint8Array): void {
    const end = position + bytes.byteLength;
    if (end > this.#sizeBytes) {
      this.resize(end);
    }
    this.#bytes.set(bytes, position);
  }

  resize(sizeBytes: number): void {
    if (sizeBytes < this.#sizeBytes) {
      this.#bytes.fill(0, sizeBytes, this.#sizeBytes);
    } else if (sizeBytes > this.#bytes.byteLength) {
      const grown = new Uint8Array(Math.max(sizeBytes, 2 * this.#bytes.byteLength));
      grown.set(this.#bytes);
      this.#bytes = grown;
    }
    this.#sizeBytes = sizeBytes;
  }

  flip(at: number, mask: number): void {
    if (at < this.#sizeBytes) {
      this.#bytes[at] = (this.#bytes[at] ?? 0) ^ mask;
    }
  }
}
