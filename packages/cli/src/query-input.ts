/** Parses the input of a query or a command: JSON, with the tags that results have for the types that JSON lacks. */

import { fromTaggedJson } from 'zlayer-consensus/toolkit';
import { UsageError } from './options.ts';

/** Matches all JSON that has a number which JavaScript cannot represent. */
const LARGE_NUMBER = /\d{16}|\de\+?\d{3}/i;

/** @throws UsageError if the text is not JSON, or a tag has an invalid content */
export function parseInput(text: string): unknown {
  return fromTaggedJson(parseArgument(text));
}

/** Like `parseInput`, but keeps the tags. */
export function parseArgument(text: string): unknown {
  try {
    const json = parseJson(text);
    fromTaggedJson(json);
    return json;
  } catch (error) {
    const { name, message } = Object(error);
    const advice = `quote it for the shell, as in '{"id":7}', or '"ada"' for a string`;
    throw new UsageError(name === 'SyntaxError' ? `the input is not JSON (${message}): ${advice}` : String(message));
  }
}

/** @throws SyntaxError, or RangeError if an integer would lose digits */
export function parseJson(text: string): unknown {
  // Trimming removes the byte order mark of a file that the shell has inserted.
  return JSON.parse(text.trim(), LARGE_NUMBER.test(text) ? refuseRounding : undefined);
}

function refuseRounding(_name: string, value: unknown, { source = '' }: { source?: string } = {}): unknown {
  if (typeof value !== 'number') {
    return value;
  }
  const isRounded = !Number.isFinite(value) || (/^-?\d+$/.test(source) && !isSameInteger(source, value));
  if (isRounded) {
    throw new RangeError(`the number ${source} would be rounded: write it as a string, or with the tag $bigint`);
  }
  return value;
}

/** JavaScript prints a large number with zeros at its end, and that text must be accepted too. */
function isSameInteger(source: string, value: number): boolean {
  return source === String(value) || BigInt(source) === BigInt(value);
}
