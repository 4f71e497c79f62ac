/** What changed in a page, as the ranges in which two versions of it differ. */

/** Bytes that are put in place from `start` on. */
export interface PageChange {
  readonly start: number;
  readonly bytes: Uint8Array;
}

/** So many equal words between two changes are cheaper to take along than a range of its own. */
const GAP_WORDS_MAX = 1;
const WORD_BYTES = 4;

/** What makes `after` out of `before`, both of one size, a multiple of 4 bytes. The bytes are views of `after`. */
export function findChanges(before: Uint8Array, after: Uint8Array): readonly PageChange[] {
  const [left, right] = [wordsOf(before), wordsOf(after)];
  const changes: PageChange[] = [];
  for (let word = nextChanged(left, right, 0); word < right.length; ) {
    const end = endOfChange(left, right, word);
    changes.push(trim(before, after, word * WORD_BYTES, end * WORD_BYTES));
    word = nextChanged(left, right, end);
  }
  return changes;
}

/** Most of a page is as it was: four words are compared at a time. */
function nextChanged(left: Int32Array, right: Int32Array, from: number): number {
  const differs = (at: number): number => (left[at] ?? 0) ^ (right[at] ?? 0);
  const { length } = right;
  let word = from;
  while (word + 4 <= length && (differs(word) | differs(word + 1) | differs(word + 2) | differs(word + 3)) === 0) {
    word += 4;
  }
  while (word < length && differs(word) === 0) {
    word += 1;
  }
  return word;
}

function endOfChange(left: Int32Array, right: Int32Array, first: number): number {
  let last = first;
  for (let next = first + 1; next < right.length && next - last <= GAP_WORDS_MAX + 1; next += 1) {
    if (left[next] !== right[next]) {
      last = next;
    }
  }
  return last + 1;
}

/** Changes the page and returns it; throws when a change reaches beyond its end. */
export function applyChanges(page: Uint8Array, changes: readonly PageChange[]): Uint8Array {
  for (const { start, bytes } of changes) {
    page.set(bytes, start);
  }
  return page;
}

/** Leaves out equal bytes at both ends of a range that differs somewhere. */
function trim(before: Uint8Array, after: Uint8Array, from: number, to: number): PageChange {
  let [start, end] = [from, to];
  while (before[start] === after[start]) {
    start += 1;
  }
  while (before[end - 1] === after[end - 1]) {
    end -= 1;
  }
  return { start, bytes: after.subarray(start, end) };
}

function wordsOf(bytes: Uint8Array): Int32Array {
  const aligned = bytes.byteOffset % WORD_BYTES === 0 ? bytes : bytes.slice();
  return new Int32Array(aligned.buffer, aligned.byteOffset, aligned.byteLength / WORD_BYTES);
}
