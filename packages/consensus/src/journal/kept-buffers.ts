/**
 * Keeps a command or query from detaching a buffer of the state, which nothing could undo. `transfer` returns a copy
 * instead, and the buffer is detached when the command succeeds.
 */

import { keepsBuffer } from './access.ts';

const NAMES = ['transfer', 'transferToFixedLength'] as const;
const { transfer } = ArrayBuffer.prototype;
let isInstalled = false;

/** The replacements stay installed. They call the native method for every other buffer, and outside of a command. */
function replaceTransfers(): void {
  isInstalled = true;
  for (const name of NAMES) {
    const native = ArrayBuffer.prototype[name];
    const replacement = {
      [name](this: ArrayBuffer, length?: number): ArrayBuffer {
        return native.call(keepsBuffer(this) ? this.slice() : this, length);
      },
    }[name];
    Reflect.set(ArrayBuffer.prototype, name, replacement);
  }
}

/** The binary data that one command or query has reached. */
export class KeptBuffers {
  /** Reading the `buffer` of a small typed array moves its content off the heap, so that waits for the first transfer. */
  readonly #unlisted: (ArrayBuffer | ArrayBufferView)[] = [];
  /** The buffers, and whether each was transferred. */
  #buffers: Map<unknown, boolean> | null = null;

  add(leaf: ArrayBuffer | ArrayBufferView): void {
    if (!isInstalled) {
      replaceTransfers();
    }
    this.#unlisted.push(leaf);
  }

  /** Returns true, and postpones the detaching, if the buffer belongs to the state. */
  keep(buffer: unknown): boolean {
    this.#buffers ??= new Map();
    for (const leaf of this.#unlisted) {
      this.#buffers.set(ArrayBuffer.isView(leaf) ? leaf.buffer : leaf, false);
    }
    this.#unlisted.length = 0;
    const isOfState = this.#buffers.has(buffer);
    if (isOfState) {
      this.#buffers.set(buffer, true);
    }
    return isOfState;
  }

  detachTransferred(): void {
    for (const [buffer, wasTransferred] of this.#buffers ?? []) {
      if (wasTransferred) {
        transfer.call(buffer, 0);
      }
    }
  }
}
