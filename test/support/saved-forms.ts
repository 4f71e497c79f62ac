/** The ways in which people and their editors save a text file. */

const crlf = (text: string): string => text.replaceAll('\n', '\r\n');

/** Forms that mean the same as `text`, which ends with a newline. */
export function equivalentForms(text: string): Record<string, string> {
  return {
    plain: text,
    'a byte order mark': `\uFEFF${text}`,
    CRLF: crlf(text),
    'no final newline': text.trimEnd(),
    'surrounding spaces': text.replaceAll(/^.+$/gm, '  $& \t'),
    'blank lines': `\n${text}\n\n`,
  };
}

/** The bytes that `>` writes in Windows PowerShell 5.1. */
export function utf16(text: string): Buffer {
  return Buffer.from(`\uFEFF${crlf(text)}`, 'utf16le');
}
