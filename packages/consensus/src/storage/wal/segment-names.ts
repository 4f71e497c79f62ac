/** How the files of a log are called. */

const DIGITS = 10;
const SUFFIX = '.log';

/** A file that was written ahead, or held a segment that is not needed any more. */
export const SPARE_NAME = 'spare';

/** The next segment until it is whole. */
export const NEXT_NAME = 'next';

export function segmentName(number: number): string {
  return `${String(number).padStart(DIGITS, '0')}${SUFFIX}`;
}

/** The numbers of the segments among the names of a directory, ascending. */
export function segmentNumbers(names: readonly string[]): readonly number[] {
  return names
    .filter((name) => /^\d{10,}\.log$/.test(name))
    .map((name) => Number(name.slice(0, -SUFFIX.length)))
    .sort((a, b) => a - b);
}
