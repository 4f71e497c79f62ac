/** What SQLite says in the words of Prisma, which makes its codes of them: `P2002` for a value that is there already. */
import { DriverAdapterError, type MappedError } from '@prisma/driver-adapter-utils';

/** Errors of SQLite become Prisma's; others stay what they are. */
export function toPrismaError(error: unknown): unknown {
  if (!(error instanceof Error && 'errcode' in error)) {
    return error;
  }
  const { message } = error;
  return new DriverAdapterError({ originalMessage: message, ...mapError(Number(error.errcode), message) });
}

/** The codes are the extended ones of https://sqlite.org/rescode.html. */
function mapError(extendedCode: number, message: string): MappedError {
  const [, subject = ''] = message.split(': ');
  // As in `UNIQUE constraint failed: item.shelf, item.name`.
  const fields = subject.split(', ').map((column) => column.slice(column.indexOf('.') + 1));
  switch (extendedCode) {
    case 1555:
    case 2067:
      return { kind: 'UniqueConstraintViolation', constraint: { fields } };
    case 1299:
      return { kind: 'NullConstraintViolation', constraint: { fields } };
    case 787:
    case 1811:
      return { kind: 'ForeignKeyConstraintViolation', constraint: { foreignKey: {} } };
    default:
      if (message.startsWith('no such table')) {
        return { kind: 'TableDoesNotExist', table: subject };
      }
      if (message.startsWith('no such column')) {
        return { kind: 'ColumnNotFound', column: subject };
      }
      return { kind: 'sqlite', extendedCode, message };
  }
}
