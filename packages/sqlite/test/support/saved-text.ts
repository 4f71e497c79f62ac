/** Ways in which editors and shells save a text without changing what it says. */
export const SAVED: Readonly<Record<string, (text: string) => string>> = {
  'as it is': (text) => text,
  'with a byte order mark': (text) => `\ufeff${text}`,
  'with CRLF': (text) => `${text.replaceAll('\n', '\r\n')}${text.endsWith('\n') ? '' : '\r'}`,
  'without a final newline': (text) => text.trimEnd(),
  'with surrounding spaces': (text) => ` ${text} `,
};

/** The bytes that `>` writes in Windows PowerShell 5.1. */
export const UTF_16 = (text: string): Uint8Array => Buffer.from(`\ufeff${text}`, 'utf16le');
