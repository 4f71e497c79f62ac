/** Recognizes the file of an applied migration after git has checked it out, or an editor has saved it again. */
import { createHash } from 'node:crypto';
import type { Migration } from './migration-files.ts';

const BYTE_ORDER_MARK = '\ufeff';
const NON_ASCII = /([\x80-\uffff]+)/;

/** Splits a text into its normal form, and the white space around it, which includes a byte order mark. */
function normalize(text: string): { readonly before: string; readonly normal: string; readonly after: string } {
  const lines = text.replaceAll('\r\n', '\n');
  const normal = lines.trim();
  const start = lines.length - lines.trimStart().length;
  return { before: lines.slice(0, start), normal, after: lines.slice(start + normal.length) };
}

/**
 * Compares the normal forms. Releases up to 0.9.0 ran a file that was not UTF-8, and recorded U+FFFD for its invalid bytes.
 * That matches any characters outside ASCII, because a new database needs the file converted.
 */
export function isSameText(fileText: string, appliedText: string): boolean {
  if (fileText === appliedText) {
    return true;
  }
  const file = normalize(fileText).normal.split(NON_ASCII);
  const applied = normalize(appliedText).normal.split(NON_ASCII);
  return file.length === applied.length && applied.every((part, at) => part === file[at] || part.includes('\ufffd'));
}

const hashes = new WeakMap<Migration, ReadonlySet<string>>();

/** Prisma and Drizzle record only the SHA-256 of a text. Returns it for the usual spellings of the file's normal form. */
export function hashesOf(file: Migration): ReadonlySet<string> {
  let found = hashes.get(file);
  if (found === undefined) {
    const { before, normal, after } = normalize(file.text);
    const indent = before.replace(BYTE_ORDER_MARK, '');
    const spellings = [...new Set([after, '', '\n'])]
      .map((end) => indent + normal + end)
      .flatMap((text) => [text, text.replaceAll('\n', '\r\n')])
      .flatMap((text) => [text, BYTE_ORDER_MARK + text]);
    found = new Set([file.text, ...spellings].map((text) => createHash('sha256').update(text).digest('hex')));
    hashes.set(file, found);
  }
  return found;
}
