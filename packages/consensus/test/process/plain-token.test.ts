/** The option `allowPlainToken` of nodes and clients, beside a node that looks like release 0.9.0 on another machine. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstStart } from '../../../../test/support/first-start.ts';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { until } from '../../../../test/support/until.ts';
import { ConsensusClient } from '../../src/client/consensus-client.ts';
import type { CommonNodeOptions } from '../../src/start/options.ts';
import { createNode } from '../../src/start/start-node.ts';
import { asOldRelease, pretendServersRemote, startBalancer } from '../adapters/network/http/token-servers.ts';
import { SILENT } from '../support/cluster.ts';

test('a client and a node that joins send their token only with allowPlainToken', async (t) => {
  const [first = '', second = '', third = ''] = await freeAddresses(3);
  const authToken = 'the-cluster-secret';
  const logged: string[] = [];
  const logger = { ...SILENT, info: (_fields: object, message: string) => void logged.push(message) };
  const common = { directory: null, authToken, logger, config: REAL_TIME_CONFIG };
  const start = async (
    id: number,
    address: string,
    options: Pick<CommonNodeOptions, 'peers' | 'allowPlainToken' | 'clusterState'>,
  ) => {
    const state = { initialState: () => null, apply: () => undefined };
    const node = await createNode({ id, address, join: id > 1, ...common, ...state, ...options });
    t.after(() => node.shutdown());
    return node;
  };
  await firstStart(async (permission) => await (await start(1, first, { peers: [first], ...permission })).ready);
  const old = Object.assign(await startBalancer(t, [first]), { alter: asOldRelease });
  pretendServersRemote(t);
  const status = (allowPlainToken?: boolean): Promise<unknown> => {
    const client = new ConsensusClient({ endpoints: [old.addr], authToken, allowPlainToken });
    return client.status().finally(() => client.close());
  };

  await assert.rejects(status(), { code: 'UNAUTHENTICATED', message: /allowPlainToken/ });
  await start(2, second, { peers: [old.addr, second] });
  await until(() => logged.some((message) => /waiting to join.*allowPlainToken/.test(message)));
  assert.ok(!JSON.stringify(old.seen).includes(authToken));

  await status(true);
  await (await start(3, third, { peers: [old.addr, third], allowPlainToken: true })).ready;
});
