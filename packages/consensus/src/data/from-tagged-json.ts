/** Converts the JSON of `toTaggedJson` back, for the inputs that an operator gives to commands and queries. */

import { parseZonedTime } from '../base/user-text.ts';

/** For each tag, a function that returns the value, and throws if the content is invalid. */
const TAGS: ReadonlyMap<string, (content: unknown) => unknown> = new Map<string, (content: unknown) => unknown>([
  ['$undefined', () => undefined],
  ['$bigint', (content) => BigInt(matching(content, /^-?\d+$/, 'a string of digits'))],
  ['$number', (content) => Number(matching(content, /^(NaN|-0|-?Infinity)$/, 'a string: NaN, -0 or an infinity'))],
  ['$Date', dateOf],
  ['$Map', (content) => new Map(itemsOf(content).map(entryOf))],
  ['$Set', (content) => new Set(itemsOf(content))],
  ['$dictionary', dictionaryOf],
  ['$Buffer', bufferOf],
  ['$Uint8Array', (content) => new Uint8Array(bufferOf(content))],
]);

/** Further tags of `toTaggedJson`. Taken as the names of fields, they would silently change a value that is copied. */
const OUTPUT_TAGS = /^\$(sparse|cycle|ArrayBuffer|DataView|(Big)?(Int|Uint|Float)\d+(Clamped)?Array)$/;

/** @throws TypeError if a tag has an invalid content, or cannot be converted back */
export function fromTaggedJson(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) {
    return value;
  }
  if (Array.isArray(value)) {
    return value.map(fromTaggedJson);
  }
  const fields = Object.entries(value);
  const [tag = '', content] = fields[0] ?? [];
  if (fields.length === 1 && OUTPUT_TAGS.test(tag) && !TAGS.has(tag)) {
    throw new TypeError(`the input cannot have the tag ${tag}`);
  }
  const convert = fields.length === 1 ? TAGS.get(tag) : undefined;
  if (convert === undefined) {
    return Object.fromEntries(fields.map(([name, field]) => [name.replace(/^\$\$/, '$'), fromTaggedJson(field)]));
  }
  const inner = fromTaggedJson(content);
  try {
    return convert(inner);
  } catch (error) {
    throw new TypeError(`${tag} in the input must be ${Object(error).message}`);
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

function dictionaryOf(content: unknown): object {
  if (typeof content !== 'object' || content === null || Array.isArray(content)) {
    throw new TypeError('an object');
  }
  return Object.assign(Object.create(null), content);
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
