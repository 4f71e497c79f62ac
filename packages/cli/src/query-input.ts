/** Parses the input of a query: JSON, with the tags that results have for the types that JSON lacks. */

import { parseZonedTime } from 'zlayer-consensus/toolkit';
import { UsageError } from './options.ts';

/** For each tag, a function that returns the value, and throws if the content is invalid. */
const TAGS: ReadonlyMap<string, (content: unknown) => unknown> = new Map<string, (content: unknown) => unknown>([
  ['$undefined', () => undefined],
  ['$bigint', (content) => BigInt(matching(content, /^-?\d+$/, 'a string of digits'))],
  ['$number', (content) => Number(matching(content, /^(NaN|-0|-?Infinity)$/, 'a string: NaN, -0 or an infinity'))],
  ['$Date', dateOf],
  ['$Map', (content) => new Map(itemsOf(content).map(entryOf))],
  ['$Set', (content) => new Set(itemsOf(content))],
  ['$Buffer', bufferOf],
  ['$Uint8Array', (content) => new Uint8Array(bufferOf(content))],
]);

/** @throws UsageError if the text is not JSON, or a tag has an invalid content */
export function parseInput(text: string): unknown {
  let parsed: unknown;
  try {
    // Trimming removes the byte order mark of a file that the shell has inserted.
    parsed = JSON.parse(text.trim());
  } catch (error) {
    const advice = `quote it for the shell, as in '{"id":7}', or '"ada"' for a string`;
    throw new UsageError(`the input is not JSON (${Object(error).message}): ${advice}`);
  }
  return untag(parsed);
}

function untag(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) {
    return value;
  }
  if (Array.isArray(value)) {
    return value.map(untag);
  }
  const fields = Object.entries(value);
  const [tag = '', content] = fields[0] ?? [];
  const convert = fields.length === 1 ? TAGS.get(tag) : undefined;
  if (convert === undefined) {
    return Object.fromEntries(fields.map(([name, field]) => [name.replace(/^\$\$/, '$'), untag(field)]));
  }
  const inner = untag(content);
  try {
    return convert(inner);
  } catch (error) {
    throw new UsageError(`${tag} in the input must be ${Object(error).message}`);
  }
}

function matching(content: unknown, pattern: RegExp, expected: string): string {
  if (typeof content !== 'string' || !pattern.test(content)) {
    throw new TypeError(expected);
  }
  return content;
}

/** Accepts a time with its zone, and all that results show, which includes years with six digits. */
function dateOf(content: unknown): Date {
  const text = typeof content === 'string' ? content : '';
  const date = new Date(text).toJSON() === text ? new Date(text) : parseZonedTime(text);
  if (date === null) {
    throw new TypeError('a time with its zone, such as "2026-11-23T14:42:28Z" or "2026-11-23T15:42:28+01:00"');
  }
  return date;
}

function bufferOf(content: unknown): Buffer {
  return Buffer.from(matching(content, /^([\da-f]{2})*$/i, 'a string of bytes in hex'), 'hex');
}

function itemsOf(content: unknown): readonly unknown[] {
  if (!Array.isArray(content)) {
    throw new TypeError('an array');
  }
  return content;
}

function entryOf(item: unknown): [unknown, unknown] {
  if (!Array.isArray(item) || item.length !== 2) {
    throw new TypeError('an array of [key, value] pairs');
  }
  return [item[0], item[1]];
}
