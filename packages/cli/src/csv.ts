/** Formats rows as CSV that is safe to open in a spreadsheet, and to print in a terminal. */

import { stringify } from 'csv-stringify/sync';
import { escapeControls } from 'zlayer-consensus/toolkit';

/** The text between the tabs and line breaks of a cell. */
const PLAIN_RUN = /(?:[^\t\r\n]|\r(?!\n))+/g;

/**
 * Formats records of tagged JSON. Text is quoted, and gets a leading `'` if a spreadsheet would take it for a formula.
 * Control characters are escaped, but tabs and line breaks only for a terminal.
 */
export function formatCsv(records: readonly (readonly unknown[])[], { isTerminal }: { isTerminal: boolean }): string {
  const escaped = (text: string): string =>
    isTerminal ? escapeControls(text) : text.replace(PLAIN_RUN, escapeControls);
  const cells = records.map((record) =>
    record.map(cellOf).map((cell) => (typeof cell === 'string' ? escaped(cell) : cell)),
  );
  return stringify(cells, { escape_formulas: true, quoted_string: true, cast: { boolean: String } });
}

function cellOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) {
    return value;
  }
  const { $undefined, $bigint, $Date } = Object(value);
  if ($undefined === true) {
    return null;
  }
  return typeof $bigint === 'string' ? BigInt($bigint) : ($Date ?? JSON.stringify(value));
}
