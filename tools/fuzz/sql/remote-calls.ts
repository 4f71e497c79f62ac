/** Sends units and queries to the port for remote SQL, in the requests that libSQL's clients use. */
import assert from 'node:assert/strict';
import type { SqlValue } from 'zlayer-sqlite';
import {
  control,
  countsResult,
  messageOf,
  type Outcome,
  type Result,
  returnsRows,
  rowsResult,
  type Statement,
  type Unit,
} from './statement.ts';

interface WireValue {
  readonly type: 'null' | 'integer' | 'float' | 'text' | 'blob';
  readonly value?: unknown;
  readonly base64?: string;
}

interface WireResult {
  readonly cols: readonly { readonly name: string }[];
  readonly rows: readonly (readonly WireValue[])[];
  readonly affected_row_count: number;
  readonly last_insert_rowid: string | null;
}

interface WireBatchResult {
  readonly step_results: readonly (WireResult | null)[];
  readonly step_errors: readonly (object | null)[];
}

/** The reply to one request. It has either `error` or `response`. */
interface Reply<Found> {
  readonly error?: object;
  readonly response?: { readonly result?: Found; readonly is_autocommit?: boolean };
}

const CLOSE = { type: 'close' };

/** A connection that the server keeps between HTTP requests. */
class Stream {
  readonly #url: string;
  #baton: string | null = null;

  constructor(address: string) {
    this.#url = `http://${address}/v3/pipeline`;
  }

  async send<Found = WireResult>(...requests: readonly object[]): Promise<readonly Reply<Found>[]> {
    const response = await fetch(this.#url, { method: 'POST', body: JSON.stringify({ baton: this.#baton, requests }) });
    const body = await response.text();
    assert.ok(response.ok, `HTTP status ${response.status}: ${body}`);
    const { baton, results } = JSON.parse(body);
    this.#baton = baton;
    return results;
  }
}

export async function executeRemotely(address: string, statement: Statement): Promise<Result> {
  const [reply] = await new Stream(address).send(execute(statement), CLOSE);
  return resultOf(statement, reply);
}

/** Sends the request of `batch` in `@libsql/client`: each step runs only if the previous one has succeeded. */
export async function runRemoteBatch(address: string, { statements }: Unit): Promise<Outcome> {
  const all = [control('BEGIN IMMEDIATE'), ...statements, control('COMMIT')];
  const succeeded = (step: number) => ({ type: 'ok', step });
  const steps = [
    ...all.map((statement, at) => ({ stmt: toWire(statement), condition: at === 0 ? null : succeeded(at - 1) })),
    { stmt: { sql: 'ROLLBACK' }, condition: { type: 'not', cond: succeeded(all.length - 1) } },
  ];
  const [reply] = await new Stream(address).send<WireBatchResult>({ type: 'batch', batch: { steps } }, CLOSE);
  const batch = reply?.response?.result ?? assert.fail(`the batch was refused: ${JSON.stringify(reply)}`);
  const error = batch.step_errors.find((found) => found !== null);
  if (error !== undefined) {
    return { results: [], end: messageOf(error) };
  }
  return {
    results: statements.map((statement, at) => fromWire(statement, batch.step_results[at + 1])),
    end: 'committed',
  };
}

/** @param check Called with each result. If it throws, the transaction is rolled back. */
export async function runRemoteTransaction(
  address: string,
  { statements, commits }: Unit,
  check: (result: Result) => Result,
): Promise<Outcome> {
  const stream = new Stream(address);
  const results: Result[] = [];
  try {
    const [begun] = await stream.send(execute(control('BEGIN IMMEDIATE')));
    assert.equal(begun?.error, undefined);
    for (const statement of statements) {
      const [reply, state] = await stream.send(execute(statement), { type: 'get_autocommit' });
      results.push(check(resultOf(statement, reply)));
      if (state?.response?.is_autocommit === true) {
        return { results, end: 'rolled back' };
      }
    }
    const last = control(commits ? 'COMMIT' : 'ROLLBACK');
    const [reply] = await stream.send(execute(last));
    return { results, end: resultOf(last, reply).error ?? (commits ? 'committed' : 'rolled back') };
  } finally {
    await stream.send(CLOSE);
  }
}

function execute(statement: Statement): object {
  return { type: 'execute', stmt: toWire(statement) };
}

function resultOf(statement: Statement, reply: Reply<WireResult> | undefined): Result {
  return reply?.error === undefined ? fromWire(statement, reply?.response?.result) : { error: messageOf(reply.error) };
}

function toWire({ text, values }: Statement): object {
  return { sql: text, args: values.map(encode) };
}

function fromWire(statement: Statement, result: WireResult | null | undefined): Result {
  assert.ok(result, `no result for ${statement.text}`);
  if (!returnsRows(statement)) {
    return countsResult(statement, result.affected_row_count, result.last_insert_rowid);
  }
  const rowOf = (row: readonly WireValue[]) => row.map((value, at) => [result.cols[at]?.name, decode(value)]);
  return rowsResult(result.rows.map((row) => Object.fromEntries(rowOf(row))));
}

function encode(value: SqlValue): WireValue {
  if (value === null) {
    return { type: 'null' };
  }
  switch (typeof value) {
    case 'bigint':
      return { type: 'integer', value: String(value) };
    case 'string':
      return { type: 'text', value };
    case 'number':
      // `JSON.stringify` drops the sign of zero. TypeScript does not know `rawJSON` yet.
      return {
        type: 'float',
        value: Object.is(value, -0) ? (JSON as JSON & { rawJSON(text: string): number }).rawJSON('-0.0') : value,
      };
    default:
      return { type: 'blob', base64: Buffer.from(value).toString('base64') };
  }
}

function decode({ type, value, base64 = '' }: WireValue): unknown {
  if (type === 'blob') {
    return Buffer.from(base64, 'base64');
  }
  return type === 'integer' ? BigInt(String(value)) : (value ?? null);
}
