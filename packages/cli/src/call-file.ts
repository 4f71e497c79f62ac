/**
 * Reads the file of `call --each-line`, and gives each line its idempotency key. The key depends on the line's value, and
 * on how many earlier lines have that value. So identical lines are separate calls, and a line keeps its key when the file
 * is renamed, reformatted or sorted, or when other lines are corrected.
 */

import { hash } from 'node:crypto';
import { decodeText, fromTaggedJson, toTaggedJson } from 'zlayer-consensus/toolkit';
import { parseJson } from './query-input.ts';

export interface InputLine {
  /** The line's number in the file, from 1. */
  readonly line: number;
  /** One JSON value, with its tags. */
  readonly text: string;
  readonly key: string;
}

/** The number of characters that are kept of a hash. They encode 18 bytes. */
const DIGEST_LENGTH = 24;

/**
 * @param name - The file, for errors.
 * @param scope - Names the import. Imports with different names have different keys.
 * @throws Error if any line is invalid
 */
export function parseLines(name: string, bytes: Uint8Array, scope: string): InputLine[] {
  const counts = new Map<string, number>();
  const lines: InputLine[] = [];
  for (const [index, given] of decodeText(name, bytes)
    .split(/\r\n?|\n/)
    .entries()) {
    const [line, text] = [index + 1, given.trim()];
    if (text === '') {
      continue;
    }
    const digest = digestOf(text, `${name}, line ${line}`);
    const count = (counts.get(digest) ?? 0) + 1;
    counts.set(digest, count);
    lines.push({ line, text, key: `${scope}:${digest}:${count}` });
  }
  return lines;
}

/** Keys are stored, so the digest of a value must never change. */
function digestOf(text: string, place: string): string {
  try {
    const canonical = JSON.stringify(toTaggedJson(fromTaggedJson(parseJson(text))));
    return hash('sha256', canonical, 'base64url').slice(0, DIGEST_LENGTH);
  } catch (error) {
    const { name, message } = Object(error);
    const advice = name === 'SyntaxError' ? '. Each line must be one JSON value, as `jq -c` prints them' : '';
    throw new Error(`${place}: ${message}${advice}. No command was called`);
  }
}
