/** Values on their way between Prisma Client and SQLite, as the adapters that Prisma has for SQLite turn them. */
import { type ArgType, type ColumnType, ColumnTypeEnum, type SqlResultSet } from '@prisma/driver-adapter-utils';
import type { StatementResult } from '../sql/connection.ts';
import type { SqlValue } from '../sql/sql.ts';

/** By the types that Prisma gives the columns of its tables, and others that mean the same. */
const TYPES: ReadonlyMap<string, ColumnType> = new Map<string, ColumnType>([
  ['DECIMAL', ColumnTypeEnum.Numeric],
  ['FLOAT', ColumnTypeEnum.Float],
  ...['DOUBLE', 'DOUBLE PRECISION', 'NUMERIC', 'REAL'].map((name) => [name, ColumnTypeEnum.Double] as const),
  ...['TINYINT', 'SMALLINT', 'INT', 'INTEGER'].map((name) => [name, ColumnTypeEnum.Int32] as const),
  ['BIGINT', ColumnTypeEnum.Int64],
  ...['DATETIME', 'TIMESTAMP'].map((name) => [name, ColumnTypeEnum.DateTime] as const),
  ['DATE', ColumnTypeEnum.Date],
  ['TIME', ColumnTypeEnum.Time],
  ...['TEXT', 'VARCHAR', 'CHARACTER', 'CLOB'].map((name) => [name, ColumnTypeEnum.Text] as const),
  ['BLOB', ColumnTypeEnum.Bytes],
  ['BOOLEAN', ColumnTypeEnum.Boolean],
  ['JSONB', ColumnTypeEnum.Json],
]);

/** An argument as a column holds it. */
export function toSqlValue(value: unknown, type: ArgType | undefined): unknown {
  if (typeof value === 'boolean') {
    return value ? 1 : 0;
  }
  if (value instanceof Date) {
    return toText(value);
  }
  if (typeof value !== 'string') {
    return value;
  }
  switch (type?.scalarType) {
    case 'int':
    case 'float':
    case 'decimal':
      return Number(value);
    case 'bigint':
      return BigInt(value);
    case 'datetime':
      return toText(new Date(value));
    case 'bytes':
      return Buffer.from(value, 'base64');
    default:
      return value;
  }
}

/** What integers are read as `bigint` in. */
export function toResultSet({ columns, rows }: StatementResult): SqlResultSet {
  const types = columns.map(({ type }, index) => TYPES.get(type?.toUpperCase() ?? '') ?? typeOfValues(rows, index));
  return {
    columnNames: columns.map(({ name }) => name),
    columnTypes: types,
    rows: rows.map((row) => row.map((value, index) => fromSqlValue(value, types[index]))),
  };
}

/** Of a column without a declared type, such as `count(*)`. */
function typeOfValues(rows: readonly (readonly SqlValue[])[], column: number): ColumnType {
  const value = rows.find((row) => row[column] !== null)?.[column];
  if (typeof value === 'string') {
    return ColumnTypeEnum.Text;
  }
  if (typeof value === 'bigint') {
    return ColumnTypeEnum.Int64;
  }
  if (typeof value === 'number') {
    return ColumnTypeEnum.UnknownNumber;
  }
  return value instanceof Uint8Array ? ColumnTypeEnum.Bytes : ColumnTypeEnum.Int32;
}

function fromSqlValue(value: SqlValue, type: ColumnType | undefined): unknown {
  const isNumber = typeof value === 'number' || typeof value === 'bigint';
  if (isNumber && type === ColumnTypeEnum.DateTime) {
    return new Date(Number(value)).toISOString();
  }
  if (typeof value === 'bigint') {
    return Number.isSafeInteger(Number(value)) ? Number(value) : `${value}`;
  }
  const isWhole = type === ColumnTypeEnum.Int32 || type === ColumnTypeEnum.Int64;
  return typeof value === 'number' && isWhole ? Math.trunc(value) : value;
}

function toText(date: Date): string {
  return date.toISOString().replace('Z', '+00:00');
}
