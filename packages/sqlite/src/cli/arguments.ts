/**
 * Parsers for the values of flags and variables. Commander adds the name and the value to their errors. White space
 * around a value is ignored, except in a path, where it may belong to the name.
 */
import { InvalidArgumentError } from 'commander';
import { isError, nameProblem, parseZonedTime, pathProblem, splitList } from 'zlayer-consensus/toolkit';

/** Returns the trimmed text, if it matches `pattern`. */
function expect(text: string, pattern: RegExp, expected: string): string {
  const trimmed = text.trim();
  if (!pattern.test(trimmed)) {
    throw new InvalidArgumentError(`Expected ${expected}.`);
  }
  return trimmed;
}

export function parseName(text: string): string {
  return expect(text, /./, 'a value');
}

export function parsePath(text: string): string {
  const problem = pathProblem(text);
  if (problem !== null) {
    throw new InvalidArgumentError(`The path ${problem}.`);
  }
  return text;
}

/** A store is a path, or a URL of S3. */
export function parseStore(text: string): string {
  return /^\s*s3:\/\//i.test(text) ? text.trim().replace(/^S/, 's') : parsePath(text);
}

/** Like `parseStore`, for a store that will be written. */
export function parseNewStore(text: string): string {
  const store = parseStore(text);
  const [problem] = store.startsWith('s3://') ? store.split('/').flatMap((name) => nameProblem(name) ?? []) : [];
  if (problem !== undefined) {
    throw new InvalidArgumentError(`The path ${problem}.`);
  }
  return store;
}

export function parseHostAndPort(text: string): string {
  return expect(text, /^[^\s'"/]*:\d+$/, 'host:port, without a scheme or quotes');
}

export function parseEndpoint(text: string): string {
  return expect(text, /^https?:\/\/\S+$/i, 'a URL that begins with http:// or https://');
}

export function parseList(text: string): string[] {
  try {
    return splitList('The list', expect(text, /./, 'at least one item'));
  } catch (error) {
    throw new InvalidArgumentError(isError(error) ? error.message : String(error));
  }
}

export function parseSwitch(text: string): boolean {
  return /^(?:true|yes|on|1)$/i.test(expect(text, /^(?:true|yes|on|1|false|no|off|0)$/i, 'true or false'));
}

export function parseClusterState(text: string): string {
  return expect(text, /^(?:new|existing)$/i, 'new or existing').toLowerCase();
}

export function parseId(text: string): number {
  const id = expect(text, /^(?:[1-9]\d*|[a-z][a-z\d.-]*-\d+)$/i, 'a positive integer, or a name such as db-0');
  return id.includes('-') ? Number(id.slice(id.lastIndexOf('-') + 1)) + 1 : Number(id);
}

export function parsePositive(text: string): number {
  return Number(expect(text, /^[1-9]\d*$/, 'a positive integer'));
}

/** A positive integer, or `Infinity`. */
export function parseLimit(text: string): number {
  return /^\s*infinity\s*$/i.test(text) ? Number.POSITIVE_INFINITY : parsePositive(text);
}

export function parseDelay(text: string): number {
  return Number(expect(text, /^\d{1,7}$/, 'an integer from 0 to 9999999'));
}

export function parsePosition(text: string): number {
  return Number(expect(text, /^\d+$/, 'a non-negative integer'));
}

export function parseTime(text: string): Date {
  const time = parseZonedTime(text);
  if (time === null) {
    throw new InvalidArgumentError('Expected a time with its zone, such as 2026-03-01T09:30:00Z.');
  }
  return time;
}
