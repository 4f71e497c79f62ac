/** Formats values and tables for the terminal, and results for `--json`. */
import { inspect } from 'node:util';
import Table from 'cli-table3';
import { Help } from 'commander';
import { type JsonValue, type LogId, type Membership, msgpackCodec, type NodeId } from 'zlayer-consensus';
import type { SnapshotProgress } from 'zlayer-consensus/operations';
import { escapeControls, toTaggedJson } from 'zlayer-consensus/toolkit';

/** Text for the terminal. `Context` escapes a line break within a line. */
export type Lines = readonly string[];

/** The cells of a table row. Numbers are right-aligned and get thousands separators. */
export type Row = readonly (string | number)[];

const TEXT_WIDTH = 100;
const SIZE_UNITS = ['KiB', 'MiB', 'GiB', 'TiB'];
const NUMBER_FORMAT = new Intl.NumberFormat('en-US');

const BORDERS = ['top', 'bottom'].flatMap((side) => [side, `${side}-left`, `${side}-mid`, `${side}-right`]);
const NO_BORDERS = Object.fromEntries(
  [...BORDERS, 'left', 'left-mid', 'mid', 'mid-mid', 'right', 'right-mid', 'middle'].map((name) => [name, '']),
);

/** The layout time of cli-table3 grows quadratically with the number of rows, so long tables are split into pages. */
const PAGE_ROWS = 200;

/** Puts an empty line between the paragraphs, and leaves out those that have no lines. */
export function paragraphs(all: readonly (Lines | string)[]): Lines {
  return all.flatMap((paragraph) => (paragraph.length === 0 ? [] : ['', paragraph].flat())).slice(1);
}

/** Formats a table without borders, indented by two spaces. The headings are repeated on each page. */
export function formatTable(rows: readonly Row[], headings: readonly string[] = []): Lines {
  const pages: Lines[] = [];
  for (let start = 0; start < rows.length; start += PAGE_ROWS) {
    pages.push(formatPage(rows.slice(start, start + PAGE_ROWS), headings));
  }
  return paragraphs(pages);
}

function formatPage(rows: readonly Row[], headings: readonly string[]): Lines {
  const table = new Table({
    head: [...headings],
    colAligns: (rows[0] ?? []).map((cell) => (typeof cell === 'number' ? 'right' : 'left')),
    chars: NO_BORDERS,
    style: { head: [], border: [], 'padding-left': 2, 'padding-right': 0 },
  });
  for (const row of rows) {
    // The layout needs the final text of each cell.
    table.push(row.map((cell) => (typeof cell === 'number' ? formatNumber(cell) : escapeControls(cell))));
  }
  return table.toString().replaceAll(/ +$/gm, '').split('\n');
}

/** Wraps a paragraph. Lines after the first one start with `indent`. */
export function wrap(text: string, indent = ''): Lines {
  const lines = new Help().boxWrap(text, TEXT_WIDTH - indent.length).split('\n');
  return lines.map((line, index) => (index === 0 ? line : indent + line));
}

export function formatNumber(number: number): string {
  return NUMBER_FORMAT.format(number);
}

/** Formats a count with its noun: `1 entry`, `2,000 entries`. */
export function formatCount(count: number, singular: string, plural: string = `${singular}s`): string {
  return `${formatNumber(count)} ${count === 1 ? singular : plural}`;
}

export function formatSize(bytes: number): string {
  let size = bytes;
  let unit = 'B';
  for (const larger of SIZE_UNITS) {
    if (size < 1024) {
      break;
    }
    size /= 1024;
    unit = larger;
  }
  const decimals = size < 10 ? 2 : 1;
  return unit === 'B' ? `${bytes} B` : `${size.toFixed(decimals)} ${unit}`;
}

/** Formats the progress of a snapshot's transfer: `12.0 MiB of 1.50 GiB, 8.00 MiB/s`. */
export function formatSnapshotProgress({ receivedBytes, totalBytes, bytesPerSecond }: SnapshotProgress): string {
  return `${formatSize(receivedBytes)} of ${formatSize(totalBytes)}, ${formatSize(bytesPerSecond)}/s`;
}

/** Formats a time in UTC, or as a plain number if it is outside the range of `Date`. */
export function formatTime(timeMs: number): string {
  const date = new Date(timeMs);
  return Number.isNaN(date.getTime()) ? `${timeMs} ms` : date.toISOString().replace('T', ' ');
}

/** Formats a log ID as `term:index`. */
export function formatLogId({ term, index }: LogId): string {
  return index === 0 ? 'none' : `${term}:${index}`;
}

export function formatChecksum(checksum: number): string {
  return checksum.toString(16).padStart(8, '0');
}

/** Formats the range `[fromIndex, toIndex)` with an inclusive end: `entries 5 to 9`. */
export function formatEntryRange(fromIndex: number, toIndex: number): string {
  if (toIndex - fromIndex === 1) {
    return `entry ${formatNumber(fromIndex)}`;
  }
  return `entries ${formatNumber(fromIndex)} to ${formatNumber(toIndex - 1)}`;
}

/** Formats one or more IDs: `node 1`, `nodes 1, 2 and 3`. */
export function formatNodes(ids: readonly NodeId[]): string {
  return ids.length === 1 ? `node ${ids[0]}` : `nodes ${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`;
}

/** Formats the voters: `1, 2, 3`, or `1, 2, 3 -> 1, 2` for a joint configuration. */
export function formatVoters({ configs }: Membership): string {
  return configs.map((config) => config.join(', ')).join(' -> ') || 'none';
}

export function formatRole({ configs }: Membership, id: NodeId): string {
  const votes = configs.filter((config) => config.includes(id)).length;
  if (votes === 0) {
    return 'learner';
  }
  if (votes === configs.length) {
    return 'voter';
  }
  return configs.at(-1)?.includes(id) === true ? 'incoming voter' : 'outgoing voter';
}

/** Formats a payload as a `msgpackCodec` value if it decodes as one, otherwise as text, otherwise in hex. */
export function formatPayload(payload: Uint8Array, maxLength: number): string {
  const text = decodeValue(payload) ?? decodeText(payload) ?? `0x${Buffer.from(payload).toString('hex')}`;
  return text.length > maxLength ? `${text.slice(0, maxLength - 3)}...` : text;
}

function decodeValue(payload: Uint8Array): string | null {
  try {
    const value = msgpackCodec<unknown, unknown>().decodeRequest(payload);
    return inspect(value, { depth: 8, breakLength: Number.POSITIVE_INFINITY, compact: true, maxArrayLength: 1000 });
  } catch {
    return null;
  }
}

/** Returns `null` for invalid UTF-8, and for control characters, which a terminal would interpret. */
function decodeText(payload: Uint8Array): string | null {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(payload);
    return /^[^\p{Cc}]*$/u.test(text) ? JSON.stringify(text) : null;
  } catch {
    return null;
  }
}

/** Converts the application's data to JSON, with the tags of `inspect --state`. */
export function taggedJson(value: unknown): JsonValue {
  return toTaggedJson(value);
}

/** Prepares a value for `JSON.stringify`: maps become arrays of `{ id, ...item }`, and bytes become hex strings. */
export function toJson(value: unknown): unknown {
  if (value instanceof Uint8Array) {
    return Buffer.from(value).toString('hex');
  }
  if (value instanceof Map) {
    // Safe: the only maps in results are those from node ID to node.
    return [...value].map(([id, item]) => ({ id, ...(toJson(item) as object) }));
  }
  if (Array.isArray(value)) {
    return value.map(toJson);
  }
  if (typeof value !== 'object' || value === null) {
    return value;
  }
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, toJson(item)]));
}
