/** Recognizes the file of an applied migration after git has checked it out, or an editor has saved it again. */
import { createHash } from 'node:crypto';
import type { Migration } from './migration-files.ts';

const NON_ASCII = /([\x80-\uffff]+)/;

/** Removes the white space around the text, which includes a byte order mark, and at the end of each line. */
function normalFormOf(text: string): string {
  const lines = text.trim().split('\n');
  return lines.map((line) => line.trimEnd()).join('\n');
}

/**
 * Compares the normal forms. Releases up to 0.9.0 ran a file that was not UTF-8, and recorded U+FFFD for its invalid bytes.
 * That matches any characters outside ASCII, because a new database needs the file converted.
 */
export function isSameText(fileText: string, appliedText: string): boolean {
  if (fileText === appliedText) {
    return true;
  }
  const file = normalFormOf(fileText).split(NON_ASCII);
  const applied = normalFormOf(appliedText).split(NON_ASCII);
  return file.length === applied.length && applied.every((part, at) => part === file[at] || part.includes('\ufffd'));
}

const hashes = new WeakMap<Migration, ReadonlySet<string>>();

/** Prisma and Drizzle record only the SHA-256 of a text. Returns it for the usual spellings of the file. */
export function hashesOf(file: Migration): ReadonlySet<string> {
  let found = hashes.get(file);
  if (found === undefined) {
    const normal = normalFormOf(file.text);
    const unmarked = file.text.replace(/^\ufeff/, '').replaceAll('\r\n', '\n');
    const spellings = [...new Set([unmarked, normal, `${normal}\n`])]
      .flatMap((text) => [text, text.replaceAll('\n', '\r\n')])
      .flatMap((text) => [text, `\ufeff${text}`]);
    found = new Set([file.text, ...spellings].map((text) => createHash('sha256').update(text).digest('hex')));
    hashes.set(file, found);
  }
  return found;
}
