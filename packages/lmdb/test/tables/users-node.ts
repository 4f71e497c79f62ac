/** A node in a process of its own, which runs one of the releases of `processes.slow.test.ts`. */
import { startNode } from 'zlayer-consensus';
import type { AppHost } from 'zlayer-consensus/app';
import { backUpNode } from 'zlayer-consensus/offline';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { release, users } from './users.ts';

const second = users.index('age', ['age'], { untilVersion: 2 }).unique('mail', ['mail'], { sinceVersion: 2 });
const RELEASES = {
  first: release(users.index('age', ['age'])),
  second: release(second, 2),
  mistaken: release(second.index('other', ['age', 'mail']), 2),
};

export interface UsersNodeOptions {
  readonly release: keyof typeof RELEASES;
  readonly id: number;
  readonly address: string;
  readonly peers: readonly string[];
  readonly directory: string;
  readonly join: boolean;
}

const { release: name, ...options }: UsersNodeOptions = JSON.parse(process.argv[2] ?? '');
const { app } = RELEASES[name];
let checksum: (() => Promise<{ value: string } | null> | undefined) | undefined;
const instantiate = (host?: AppHost) => {
  const instance = app.instantiate(host);
  checksum = () => instance.stateMachine.checksum?.();
  return instance;
};

process.on('disconnect', () => process.exit());
const config = { heartbeatIntervalMs: 50, electionTimeoutMinMs: 500, electionTimeoutMaxMs: 1000 };
const node = await startNode({ ...options, config, logger: SILENT_LOGGER, app: { ...app, instantiate } });

const CALLS = {
  status: () => ({ version: node.requestVersion(), isLeader: node.isLeader(), reasons: node.health().reasons }),
  async content() {
    const all = await node.queries.all();
    const byMail = node.requestVersion() > 1 ? await node.queries.byMail() : null;
    return { all, byMail, checksum: (await checksum?.())?.value };
  },
  backUp: async (file: string) => void (await backUpNode(node, { file })),
};

export type UsersNodeCalls = typeof CALLS;

process.on('message', async ([call, file]: [keyof UsersNodeCalls, string]) => {
  process.send?.({ value: await CALLS[call](file) });
});
process.send?.({});
