/** Prints the results of statements as tables or as JSON. */
import { escapeControls } from 'zlayer-consensus/toolkit';
import { formatReal, rawJson, type WireResult, type WireValue } from '../../remote/protocol.ts';

const GRAPHEMES = new Intl.Segmenter();
/** Characters that take two columns of a terminal. */
const WIDE = /[\p{Emoji_Presentation}\p{Script=Han}\p{Script=Hangul}\u3000-\u30ff\uff01-\uff60]|\p{Emoji}\ufe0f/u;

/** Formats a result as a JSON array of objects. Integers keep all their digits, a real has a point or an exponent, and a blob is `{ "base64": ... }`. */
export function toJson({ cols, rows }: WireResult): string {
  const names = new Set<string>();
  const keys = cols.map(({ name }) => {
    // Make the keys unique, because a join can return several columns of the same name.
    let key = name;
    let count = 0;
    while (names.has(key)) {
      count += 1;
      key = `${name}:${count}`;
    }
    names.add(key);
    return key;
  });
  const objects = rows.map((row) => Object.fromEntries(row.map((value, at) => [keys[at], jsonOf(value)])));
  return JSON.stringify(objects);
}

export function toTable({ cols, rows }: WireResult): string {
  const header = cols.map(({ name }) => ({ text: escapeControls(name), isNumber: false }));
  const body = rows.map((row) =>
    row.map((value) => ({ text: textOf(value), isNumber: value.type === 'integer' || value.type === 'float' })),
  );
  const widths = header.map(({ text }, at) =>
    body.reduce((widest, row) => Math.max(widest, widthOf(row[at]?.text ?? '')), widthOf(text)),
  );
  const line = (cells: typeof header): string => {
    const padded = cells.map(({ text, isNumber }, at) => {
      const padding = ' '.repeat((widths[at] ?? 0) - widthOf(text));
      return isNumber ? padding + text : text + padding;
    });
    return ` ${padded.join(' | ')}`.trimEnd();
  };
  const rule = widths.map((width) => '-'.repeat(width + 2)).join('+');
  return [line(header), rule, ...body.map(line), `(${countOf(rows.length)})`].join('\n');
}

export function countOf(rowCount: number): string {
  return rowCount === 1 ? '1 row' : `${rowCount} rows`;
}

function jsonOf(value: WireValue): unknown {
  switch (value.type) {
    case 'null':
      return null;
    case 'integer':
      return rawJson(value.value);
    case 'blob':
      return { base64: Buffer.from(value.base64, 'base64').toString('base64') };
    case 'float':
      return rawJson(formatReal(Number(value.value)));
    case 'text':
      return value.value;
  }
}

function textOf(value: WireValue): string {
  if (value.type === 'blob') {
    return `x'${Buffer.from(value.base64, 'base64').toString('hex')}'`;
  }
  if (value.type === 'float') {
    return formatReal(Number(value.value));
  }
  return value.type === 'null' ? 'NULL' : escapeControls(value.value);
}

function widthOf(text: string): number {
  if (/^[ -~]*$/.test(text)) {
    return text.length;
  }
  return [...GRAPHEMES.segment(text)].reduce((width, { segment }) => width + (WIDE.test(segment) ? 2 : 1), 0);
}
