/** `rows`: lists the declared tables, or prints the rows of one, from a running cluster or a backup. */

import { type Command, Option } from 'commander';
import type { ConnectionOptions } from 'zlayer-consensus/toolkit';
import type { Page, RowsSelection, TableDescription } from 'zlayer-consensus-lmdb';
import { addConnectionOptions, ClusterClient } from '../cluster-client.ts';
import { type Context, loadLmdb } from '../context.ts';
import { formatCsv } from '../csv.ts';
import { formatLogId, formatTable, type Lines, taggedJson } from '../format.ts';
import { parseList, parsePositive, parseText, UsageError } from '../options.ts';
import { parseInput } from '../query-input.ts';

const HELP = `Without a table, lists the declared tables with their keys and indexes. With one, prints its rows as JSON lines, with the tags of inspect --state. Works with any node, needs the role admin, and is audited.

A running cluster is read page by page, so the rows are not one snapshot. A backup is one. It knows an index only by its fields, as in --by tenant,email.`;

/** The number of a backup's rows that are printed at once. */
const PAGE_ROWS = 1000;

/** A row as tagged JSON. */
type Row = Readonly<Record<string, unknown>>;

interface Options extends Partial<ConnectionOptions> {
  readonly backup?: string;
  readonly by?: string;
  readonly prefix?: string;
  readonly from?: string;
  readonly to?: string;
  readonly startsWith?: string;
  readonly reverse?: boolean;
  readonly limit?: number;
  readonly csv?: boolean;
  readonly columns?: readonly string[];
  readonly bom?: boolean;
  readonly timeoutMs?: number;
}

/** The options that need a table. */
const ROW_OPTIONS = ['by', 'prefix', 'from', 'to', 'startsWith', 'reverse', 'limit', 'csv'] as const;

interface Source {
  tables(): Promise<readonly TableDescription[]>;
  pages(selection: RowsSelection, limit: number): AsyncIterable<readonly Row[]>;
}

export function addRowsCommand(program: Command, context: Context): void {
  addConnectionOptions(program.command('rows'), { isUrlRequired: false })
    .usage('[options] [table] (--url <url> | --backup <path>)')
    .summary('list the declared tables, or print the rows of one')
    .description(HELP)
    .argument('[table]', 'the name of the table')
    .option('--backup <path>', "read a backup file, or a stopped node's directory", parseText)
    .option('--by <index>', 'select and sort by this index (default: the key)', parseText)
    .option('--prefix <json>', `the values of its first fields, such as '{"tenant":"t1"}'`)
    .option('--from <json>', 'the lowest value of the next field')
    .option('--to <json>', 'the value of the next field before which the rows end')
    .option('--starts-with <text>', 'the beginning of the text in the next field')
    .option('--reverse', 'sort in descending order')
    .option('--limit <count>', 'the maximum number of rows (default: all)', parsePositive)
    .addOption(new Option('--csv', 'print CSV with a header').conflicts('json'))
    .addOption(
      new Option('--columns <fields>', 'the columns of the CSV (default: all fields, found by reading twice)')
        .argParser(parseList)
        .implies({ csv: true }),
    )
    .addOption(new Option('--bom', 'begin the CSV with a byte order mark, for Excel').implies({ csv: true }))
    .option('--timeout-ms <ms>', 'the time to wait for each page', parsePositive)
    .action((table: string | undefined, options: Options) =>
      table === undefined ? listTables(context, options) : printRows(context, table, options),
    );
}

async function listTables(context: Context, options: Options): Promise<void> {
  if (ROW_OPTIONS.some((name) => options[name] !== undefined)) {
    throw new UsageError('these options need the name of a table');
  }
  const tables = await (await openSource(context, options)).tables();
  context.finish(tables, () => (tables.length === 0 ? 'no tables' : formatTables(tables)));
}

function formatTables(tables: readonly TableDescription[]): Lines {
  const rows = tables.flatMap(({ name, key, indexes }) => [
    [name, 'key', '', key.join(', ') || 'unknown without rows'],
    ...indexes.map(({ name: by, fields, isUnique }) => [
      '',
      isUnique ? 'unique' : 'index',
      by ?? fields.join(),
      fields.join(', '),
    ]),
  ]);
  return formatTable(rows, ['table', 'order', '--by', 'fields']);
}

async function printRows(context: Context, table: string, options: Options): Promise<void> {
  const { by, startsWith, reverse, limit = Number.MAX_SAFE_INTEGER } = options;
  const [prefix, from, to] = [options.prefix, options.from, options.to].map(parseBound);
  const selection = { table, by, prefix, from, to, startsWith, reverse };
  const source = await openSource(context, options);
  const read = (): AsyncIterable<readonly Row[]> => source.pages(selection, limit);
  if (options.csv === true) {
    const key = (await source.tables()).find(({ name }) => name === table)?.key ?? [];
    return await printCsv(context, read, key, options);
  }
  for await (const rows of read()) {
    if (rows.length > 0) {
      await context.printAndWait(rows.map((row) => JSON.stringify(row)));
    }
  }
}

/** Refuses what keys cannot have, because JSON would turn a `Date` into text on its way to a node. */
function parseBound(text: string | undefined): unknown {
  const value = text === undefined ? undefined : parseInput(text);
  const isPlain = (part: unknown): boolean =>
    part === null || typeof part === 'string' || typeof part === 'boolean' || Number.isFinite(part);
  const isRecord = Object.prototype.toString.call(value) === '[object Object]';
  const parts = isRecord ? Object.values(Object(value)) : [value];
  if (text !== undefined && !parts.every(isPlain)) {
    throw new UsageError(`keys and indexes have only strings, finite numbers, booleans and null, unlike ${text}`);
  }
  return value;
}

async function printCsv(
  context: Context,
  read: () => AsyncIterable<readonly Row[]>,
  key: readonly string[],
  { columns: given, bom }: Options,
): Promise<void> {
  const columns = given ?? [...new Set([...key, ...(await fieldsIn(read()))])];
  const style = { isTerminal: context.terminal.stdout.isTTY === true };
  const seen = new Set<string>();
  // The header waits for the first page, so that a refused selection prints nothing.
  let header = (bom === true ? '\ufeff' : '') + formatCsv([columns], style);
  for await (const rows of read()) {
    addFields(seen, rows);
    const records = rows.map((row) => columns.map((name) => (Object.hasOwn(row, name) ? row[name] : null)));
    await context.writeEscaped(header + formatCsv(records, style));
    header = '';
  }
  const [missed] = given === undefined ? seen.difference(new Set(columns)) : [];
  if (missed !== undefined) {
    throw new Error(`a row got the new field '${missed}' meanwhile, which the CSV lacks: repeat the command`);
  }
  const unused = seen.size === 0 ? [] : (given?.filter((name) => !seen.has(name)) ?? []);
  if (unused.length > 0) {
    context.note(`no row has a field named ${unused.join(' or ')}`);
  }
}

async function fieldsIn(pages: AsyncIterable<readonly Row[]>): Promise<string[]> {
  const fields = new Set<string>();
  for await (const rows of pages) {
    addFields(fields, rows);
  }
  return [...fields].sort();
}

function addFields(fields: Set<string>, rows: readonly Row[]): void {
  for (const name of rows.flatMap(Object.keys)) {
    fields.add(name);
  }
}

async function openSource(context: Context, options: Options): Promise<Source> {
  const { url, backup, timeoutMs } = options;
  if (url !== undefined && backup === undefined) {
    return clusterSource(await ClusterClient.open({ ...options, url }, context.signal), timeoutMs);
  }
  if (backup !== undefined && url === undefined) {
    return await backupSource(context, backup);
  }
  throw new UsageError('pass either --url or --backup');
}

function clusterSource(client: ClusterClient, timeoutMs: number | undefined): Source {
  return {
    // Safe: the node serializes this type.
    tables: async () => (await client.runAction('listTables', {}, timeoutMs)) as TableDescription[],
    async *pages(selection, limit) {
      let cursor: string | null = null;
      let left = limit;
      do {
        const request: object = { ...selection, cursor, limit: left };
        // Safe: the node serializes this type.
        const { items, next } = (await client.runAction('readRows', request, timeoutMs)) as Page<Row>;
        yield items;
        left -= items.length;
        cursor = next;
      } while (cursor !== null && left > 0);
    },
  };
}

async function backupSource(context: Context, path: string): Promise<Source> {
  const { inspectTables } = await loadLmdb(path);
  // Only the first reading has a progress bar, because a later one would be drawn between the rows.
  let isOpen = false;
  const state = await inspectTables({
    path,
    signal: context.signal,
    onProgress: (progress) => (isOpen ? undefined : context.showProgress(progress)),
  });
  isOpen = true;
  context.stopProgress();
  const later = state.hasLaterEntries ? '; the log has later entries, which this state does not include' : '';
  context.note(`${path}: the state after entry ${formatLogId(state.position)}${later}`);
  return {
    tables: async () => state.tables,
    async *pages(selection, limit) {
      const page: Row[] = [];
      let left = limit;
      for await (const row of state.rows(selection)) {
        page.push(Object(taggedJson({ ...row })));
        left -= 1;
        if (left === 0) {
          break;
        }
        if (page.length === PAGE_ROWS) {
          yield page.splice(0);
        }
      }
      yield page;
    },
  };
}
