/**
 * The hooks through which the snapshots and checksums that are reading a state learn what `apply` is about to do with it.
 * See `copy-on-write.ts`. Outside of `apply`, they do nothing.
 */

import { NONE } from './containers.ts';

/** Preserves a state as it was at one moment. No method throws. */
export interface OpenCopy {
  /** Preserves one object, without its members. */
  save(object: object): void;
  /** Preserves an object, and all that code without views can reach from it without calling a guard. */
  expose(object: object): void;
  /** Notes that the journal has stored an object of the state in another place. */
  onMoved(object: object): void;
  /** Exposes the root of the state. */
  beforeBypass(): void;
}

/** The copies of the state whose `apply` is running. */
let copies: readonly OpenCopy[] = NONE;
/** The same while `apply` has the original objects, and otherwise empty. */
let bypassed: readonly OpenCopy[] = NONE;

/** Runs `apply`, whose changes must not reach the `open` copies. */
export function withCopies<T>(open: readonly OpenCopy[], apply: () => T): T {
  const outer = copies;
  copies = open;
  try {
    return apply();
  } finally {
    copies = outer;
  }
}

/** Runs a part of `apply` that gets the original objects, and so can change them without a call of `beforeChange`. */
export function withOriginals<T>(change: () => T): T {
  const outer = bypassed;
  for (const copy of copies) {
    copy.beforeBypass();
  }
  bypassed = copies;
  try {
    return change();
  } finally {
    bypassed = outer;
  }
}

export function beforeChange(object: object): void {
  for (const copy of copies) {
    copy.save(object);
  }
}

export function onMoved(object: object): void {
  for (const copy of copies) {
    copy.onMoved(object);
  }
}

/** True if a guard must call `beforeHandOut`. */
export function watchesHandOuts(): boolean {
  return bypassed.length > 0;
}

/** Called before a guard returns a member of its collection. */
export function beforeHandOut(member: object): void {
  for (const copy of bypassed) {
    copy.expose(member);
  }
}
