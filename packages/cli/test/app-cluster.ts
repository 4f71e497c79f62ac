/** Real nodes with typed commands and a credential for each role, for the tests of `query` and `backup`. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';

const { command, query, define } = appBuilder(() => new Map<string, unknown>());

const text = {
  '~standard': {
    version: 1,
    vendor: 'test',
    validate: (value: unknown) => (typeof value === 'string' ? { value } : { issues: [{ message: 'no string' }] }),
    types: undefined as { input: string; output: string } | undefined,
  },
} as const;

export const app = define({
  commands: { put: command({ run: (state, [key, value]: [string, unknown]) => void state.set(key, value) }) },
  queries: {
    get: query({
      input: text,
      run: (state, key) => state.get(key) ?? reject({ code: 'NOT_FOUND', status: 404, key }),
    }),
    size: query({ run: (state) => state.size }),
    echo: query({ run: (_state, input: unknown) => input }),
  },
});

/** `reports` may run only the query `size`, and `deployer` everything but a backup. */
const ROLES = { operator: 'admin', deployer: 'admin', writer: 'write', reports: 'read', monitor: 'monitor' } as const;

export const AUTH_TOKEN = 'the-long-secret-of-the-cluster';

/** Starts the nodes. `folder` is empty, and `as` returns the options with which a caller reaches an address. */
export async function startAppCluster(t: TestContext, count: number, { isDurable = false } = {}) {
  const root = temporaryDirectory();
  const folder = join(root, 'output');
  mkdirSync(folder);
  const tokenFile = (name: keyof typeof ROLES): string => join(root, `${name}.token`);
  const credentials = Object.entries(ROLES).map(([name, role]) => {
    const file = join(root, `${name}.token`);
    writeFileSync(file, `the-long-secret-of-${name}`);
    return [name, { role, token: { file } }] as const;
  });
  const peers = await freeAddresses(count);
  const nodes = await Promise.all(
    peers.map((address, index) =>
      startNode({
        id: index + 1,
        address,
        peers,
        directory: isDurable ? join(root, `node-${index + 1}`) : null,
        authToken: AUTH_TOKEN,
        credentials: Object.fromEntries(credentials),
        authorize: ({ name }, { method, argument }) =>
          name === 'reports' ? Object(argument).query === 'size' : name !== 'deployer' || method !== 'backup',
        logger: SILENT,
        config: REAL_TIME_CONFIG,
        app,
      }),
    ),
  );
  t.after(() => Promise.all(nodes.map((node) => node.raft.shutdown())));
  await Promise.all(nodes.map((node) => node.queries.size()));
  const leader = nodes.find((node) => node.isLeader()) ?? assert.fail();
  const as = (name: keyof typeof ROLES, { address }: { readonly address: string } = leader): string[] => [
    ...['--url', address],
    ...['--token-file', tokenFile(name)],
  ];
  return { root, folder, leader, followers: nodes.filter((node) => node !== leader), as, tokenFile };
}
