/** Input schemas, in the Standard Schema format (https://standardschema.dev) of zod, valibot and ArkType. */

import { InvalidRequestError } from '../base/errors.ts';
import { thrownOf } from '../base/ports/apply-function.ts';
import { type Rule, rule } from '../base/validation.ts';
import { copyOfData } from '../data/copy-data.ts';

/** A Standard Schema that accepts `Given` and parses it to `Input`. */
export interface Schema<Given, Input> {
  readonly '~standard': {
    readonly version: 1;
    readonly validate: (value: unknown) => SchemaResult<Input> | Promise<SchemaResult<Input>>;
    readonly types?: { readonly input: Given; readonly output: Input } | undefined;
  };
}

/** The parsed value, or the reasons why it is invalid. */
export type SchemaResult<Input> =
  | { readonly value: Input; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string;
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
      }[];
    };

export const SCHEMA: Rule<Schema<unknown, unknown>> = rule(
  'a Standard Schema, such as one of zod, valibot or ArkType',
  (value) => typeof Object(Object(value)['~standard'])['validate'] === 'function',
);

/** An error reports at most this many issues. */
const ISSUES_MAX = 10;

/**
 * Parses a copy of `given` and passes the value to `next`. Parsing is synchronous, except with an asynchronous schema
 * or any zod schema.
 * @param name - The command or query, for the error.
 * @throws InvalidRequestError with `thrown.fields.issues`, a list of `{ path, message }`
 */
export function parseThen<T>(
  name: string,
  schema: Schema<unknown, unknown>,
  given: unknown,
  next: (input: unknown) => T | Promise<T>,
): T | Promise<T> {
  let result: SchemaResult<unknown> | Promise<SchemaResult<unknown>>;
  try {
    // Copy the input, which the caller may reuse as soon as the call returns. A schema may read it later, or return
    // parts of it.
    const copy = copyOfData(given);
    result = isZod(schema) ? parseWithZod(schema, copy) : schema['~standard'].validate(copy);
  } catch (error) {
    throwInvalid(error);
  }
  return 'then' in result
    ? result.then((ready) => next(parsedValue(name, ready)), throwInvalid)
    : next(parsedValue(name, result));
}

interface ZodSchema {
  safeParseAsync(given: unknown): Promise<{ data?: unknown; error?: SchemaResult<never> }>;
}

function isZod(schema: Schema<unknown, unknown>): schema is Schema<unknown, unknown> & ZodSchema {
  return Object(schema['~standard'])['vendor'] === 'zod' && 'safeParseAsync' in schema;
}

/**
 * Parses with `safeParseAsync` instead of the standard `validate`. In zod 4.6.7, `validate` parses synchronously, and
 * starts over when it meets a promise. Checks and transforms then run twice, and a rejection in the first run is
 * unhandled.
 */
async function parseWithZod(schema: ZodSchema, given: unknown): Promise<SchemaResult<unknown>> {
  const { data, error } = await schema.safeParseAsync(given);
  return error ?? { value: data };
}

function throwInvalid(error: unknown): never {
  throw new InvalidRequestError(thrownOf(error));
}

function parsedValue(name: string, result: SchemaResult<unknown>): unknown {
  if (result.issues === undefined) {
    return result.value;
  }
  const issues = Array.from(result.issues.slice(0, ISSUES_MAX), ({ message, path = [] }) => ({
    path: Array.from(path, (part) => String(typeof part === 'object' ? part.key : part))
      .join('.')
      .toWellFormed(),
    message: message.toWellFormed(),
  }));
  const reasons = issues.map(({ path, message }) => (path === '' ? message : `${path}: ${message}`));
  const message = `the input of '${name}' does not match its schema: ${reasons.join('; ')}`;
  throw new InvalidRequestError({ name: 'ValidationError', message, fields: { issues } });
}
