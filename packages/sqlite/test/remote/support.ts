/** Nodes that serve remote SQL, and clients for them. */

import type { TestContext } from 'node:test';
import { type Client, createClient } from '@libsql/client/http';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { skipUnless } from '../../../../test/support/programs.ts';
import { buildForThisMachine } from '../../build-extension.ts';
import type { Database, RemoteOptions } from '../../src/index.ts';
import type { WireError, WireResult } from '../../src/remote/protocol.ts';
import { CONFIG, openAlone, type TestOptions } from '../support/databases.ts';

/** Returns a query that counts `rows` generated rows. Without a limit, it takes about a second for `SLOW_ROWS`. */
export function countTo(rows: number): string {
  return `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${rows}) SELECT count(*) FROM n`;
}

export const SLOW_ROWS = 10_000_000;

const HAS_EXTENSION = buildForThisMachine();
/** The options of a test that needs the limits of a statement. */
export const NEEDS_EXTENSION: { readonly skip: string | false } = { skip: skipUnless(HAS_EXTENSION, 'a C compiler') };

/** No pause of a busy machine reaches these limits. A test of a limit lowers that one. */
export const GENEROUS: Omit<RemoteOptions, 'address'> = {
  statementLimitMs: HAS_EXTENSION ? 60_000 : Number.POSITIVE_INFINITY,
  idleLimitMs: 600_000,
  transactionLimitMs: 600_000,
};

export interface Served {
  readonly database: Database;
  readonly url: string;
  readonly client: Client;
}

/** A cluster of one, with a table `item (id, text)`. A single voter does not wait for its election timeout. */
export async function serveAlone(
  t: TestContext,
  remote: Partial<RemoteOptions> = {},
  options: TestOptions = {},
): Promise<Served> {
  const [address = ''] = await freeAddresses(1);
  const config = { ...CONFIG, electionTimeoutMinMs: 240_000, electionTimeoutMaxMs: 480_000 };
  const own = { config, localReads: false, remote: { address, ...GENEROUS, ...remote } };
  const database = await openAlone(t, { ...own, ...options });
  const url = `http://${address}`;
  return { database, url, client: createClient({ url }) };
}

export interface Reply extends Partial<WireError> {
  readonly status: number;
  readonly baton?: string | null;
  readonly results?: readonly {
    readonly error?: WireError;
    readonly response?: { readonly result?: WireResult; readonly is_autocommit?: boolean };
  }[];
}

/** Posts a pipeline. A string stands for an `execute` request. */
export async function pipeline(
  url: string,
  requests: readonly (string | object)[],
  { baton = null, token }: { readonly baton?: string | null | undefined; readonly token?: string } = {},
): Promise<Reply> {
  const all = requests.map((request) =>
    typeof request === 'string' ? { type: 'execute', stmt: { sql: request } } : request,
  );
  return await post(`${url}/v3/pipeline`, JSON.stringify({ baton, requests: all }), token);
}

export async function post(url: string, body: string | Uint8Array, token?: string): Promise<Reply> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  const response = await fetch(url, { method: 'POST', body, headers });
  return { status: response.status, ...Object(await response.json()) };
}

/** The error code of each result, or OK. */
export function codesOf({ results = [] }: Reply): string[] {
  return results.map(({ error }) => error?.code ?? 'OK');
}

export function textsIn(database: Database): Promise<unknown[]> {
  return database.read((view) => view.prepare('SELECT text FROM item ORDER BY id').pluck().all());
}
