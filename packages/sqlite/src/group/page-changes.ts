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
  for (let word = 0; word < right.length; word += 1) {
    if (left[word] === right[word]) {
      continue;
    }
    let last = word;
    for (let next = word + 1; next < right.length && next - last <= GAP_WORDS_MAX + 1; next += 1) {
      if (left[next] !== right[next]) {
        last = next;
      }
    }
    changes.push(trim(before, after, word * WORD_BYTES, (last + 1) * WORD_BYTES));
    word = last;
  }
  return changes;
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

function wordsOf(bytes: Uint8Array): Uint32Array {
  const aligned = bytes.byteOffset % WORD_BYTES === 0 ? bytes : bytes.slice();
  return new Uint32Array(aligned.buffer, aligned.byteOffset, aligned.byteLength / WORD_BYTES);
}
