/** Real nodes with declared tables and a credential for each role, for the tests of `rows`, `call` and the dashboard. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { type CommonNodeOptions, startNode } from 'zlayer-consensus';
import { reject } from 'zlayer-consensus/app';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { type CommandResult, runCommand } from './fake-terminal.ts';

export interface Order {
  tenant: string;
  id: number;
  email: string;
  note?: unknown;
  currency?: string;
}

interface Release {
  /** Version 2 gives `currency` a default. */
  readonly version?: 1 | 2;
  readonly maxKeys?: number;
  readonly keyRetentionMs?: number;
}

function defineApp({ version = 1, ...limits }: Release) {
  const orders = table<Order>().key('tenant', 'id').index('email', ['tenant', 'email']);
  const withDefault = orders.field('currency', { sinceVersion: 2, default: 'EUR' });
  const { command, query, define } = tableBuilder({
    // Safe: a default does not change the type of an optional field.
    orders: version === 1 ? orders : (withDefault as unknown as typeof orders),
    events: table<{ at: number; value: unknown }>().key('at'),
  });
  const add = command({
    run: (db, order: Order) => (order.email === '' ? reject({ code: 'NO_EMAIL' }) : db.orders.insert(order).id),
  });
  const log = command({
    run: (db, value: unknown, { logId }) =>
      void db.events.insert({ at: db.events.count(), value: value ?? logId.term }),
  });
  const logged = query({
    run: (db) =>
      db.events
        .range()
        .map(({ value }) => value)
        .toArray(),
  });
  return define({ commands: { add, log }, queries: { logged }, versions: { min: 1, max: version }, ...limits });
}

export const tokenOf = (role: string): string => `the-long-secret-of-${role}`;

type Options = Release & Pick<CommonNodeOptions, 'authorize'> & { readonly root?: string; readonly count?: number };

/** `run` passes the address of a follower if there is one, and the token of an administrator. */
export async function startTableCluster(t: TestContext, options: Options = {}) {
  const { root = temporaryDirectory(), count = 1, authorize, ...release } = options;
  const roles = ['monitor', 'read', 'write', 'admin'] as const;
  for (const role of roles) {
    writeFileSync(join(root, role), tokenOf(role));
  }
  const logged: string[] = [];
  const record = (...parts: unknown[]): void => void logged.push(JSON.stringify(parts));
  const peers = await freeAddresses(count);
  const start = (address: string, index: number, given: Release) =>
    startNode({
      id: index + 1,
      address,
      peers,
      directory: join(root, `node-${index + 1}`),
      authToken: tokenOf('the-cluster'),
      credentials: Object.fromEntries(roles.map((role) => [role, { role, token: tokenOf(role) }])),
      authorize,
      logger: { debug: () => undefined, info: record, warn: record, error: record },
      config: REAL_TIME_CONFIG,
      app: defineApp(given),
    });
  const nodes = await Promise.all(peers.map((address, index) => start(address, index, release)));
  t.after(() => Promise.all(nodes.map((each) => each.raft.shutdown())));
  await Promise.all(nodes.map((each) => each.queries.logged()));
  const node = nodes.reduce((chosen, each) => (each.isLeader() ? chosen : each));
  const run = (args: readonly string[], role = 'admin', input?: string): Promise<CommandResult> =>
    runCommand(
      [...args, '--url', node.address, '--token-file', join(root, role)],
      input === undefined ? {} : { input },
    );
  /** Restarts a cluster of one node with another release. */
  const upgrade = async (next: Release): Promise<typeof node> => {
    await node.raft.shutdown();
    const started = await start(node.address, 0, next);
    nodes.push(started);
    return started;
  };
  return { root, node, run, logged, upgrade };
}
