/**
 * Keeps integers beyond 2^53 exact in Drizzle's relational queries. SQLite returns the related rows as JSON, and
 * Drizzle's `JSON.parse` would round them. Rows without such an integer take Drizzle's own path.
 */
import { numberIfSafe } from '../sql/connection.ts';

/** Matches JSON that may contain an integer beyond 2^53, which has at least 16 digits. */
const LONG_INTEGER = /[[,:]-?\d{16}/;
const INTEGER = /^-?\d+$/;

type Rows = unknown[][];

/** Drizzle 0.45's function that converts the rows of a relational query. It passes each column's value to `mapValue`. */
type MapRows = (rows: Rows, mapValue?: (value: unknown) => unknown) => unknown;

/**
 * Wraps the mapper of Drizzle 0.45, which accepts related rows that are already parsed. It does not reveal which columns
 * hold them, so a text that merely looks like them is parsed too, and is restored when Drizzle maps it as a column.
 */
export function withExactIntegers(mapRows: MapRows): MapRows {
  return (rows, mapValue = (value) => value) => {
    if (!rows.some((row) => row.some(mayBeRelation))) {
      return mapRows(rows, mapValue);
    }
    const texts = new Map<unknown, string>();
    const parse = (value: unknown): unknown => {
      if (!mayBeRelation(value)) {
        return value;
      }
      try {
        // SQLite may embed the rows of a nested relation as a string.
        const parsed = parseExactly(value, parse);
        texts.set(parsed, value);
        return parsed;
      } catch {
        // It is ordinary text.
        return value;
      }
    };
    const parsedRows = rows.map((row) => row.map(parse));
    return mapRows(parsedRows, (value) => mapValue(texts.get(value) ?? value));
  };
}

function mayBeRelation(value: unknown): value is string {
  return typeof value === 'string' && value.startsWith('[') && LONG_INTEGER.test(value);
}

/** A column or a relation that a query of Drizzle 1.0 selects. */
interface Selected {
  readonly selection?: readonly Selected[] | undefined;
  readonly codec?: unknown;
}

interface MapperConfig {
  readonly selection: readonly Selected[];
  readonly parseJson: boolean;
}

/** The part of a database of Drizzle 1.0 that creates its mappers. Drizzle's types hide it. */
interface MapperOwner {
  readonly dialect?: { readonly mapperGenerators?: { relationalRows(config: MapperConfig): (rows: Rows) => unknown } };
}

/** Wraps the mappers of a database of Drizzle 1.0, and returns that database. */
export function keepIntegersExact<Db extends object>(db: Db): Db {
  const { dialect }: MapperOwner = db;
  const generators = dialect?.mapperGenerators;
  if (generators === undefined) {
    return db;
  }
  const createMapper = generators.relationalRows;
  generators.relationalRows = (config) => {
    const { selection } = config;
    const mapRows = createMapper(config);
    const isRelation = (value: unknown, index: number): value is string =>
      selection[index]?.selection !== undefined && typeof value === 'string';
    const hasLongInteger = (value: unknown, index: number): boolean =>
      isRelation(value, index) && LONG_INTEGER.test(value);
    let mapParsed: typeof mapRows | undefined;
    return (rows) => {
      if (!rows.some((row) => row.some(hasLongInteger))) {
        return mapRows(rows);
      }
      mapParsed ??= createMapper({ ...config, parseJson: false, selection: selection.map(keepBigInts) });
      return mapParsed(
        rows.map((row) => row.map((value, index) => (isRelation(value, index) ? parseExactly(value) : value))),
      );
    };
  };
  return db;
}

/** Replaces the codec `Number`, which Drizzle 1.0 applies to the integer columns of related rows. */
function keepBigInts(selected: Selected): Selected {
  const toNumber = (value: unknown): unknown => (typeof value === 'bigint' ? value : Number(value));
  const codec = selected.codec === Number ? toNumber : selected.codec;
  return { ...selected, codec, selection: selected.selection?.map(keepBigInts) };
}

function parseExactly(json: string, mapOther = (value: unknown): unknown => value): unknown {
  return JSON.parse(json, (_key, value: unknown, { source = '' }: { readonly source?: string } = {}) =>
    INTEGER.test(source) ? numberIfSafe(BigInt(source)) : mapOther(value),
  );
}
