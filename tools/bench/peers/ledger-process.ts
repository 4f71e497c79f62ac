/** Runs one node of a ledger, whose store is named by the first argument. Its `propose` makes transfers. */
import { randomUUID } from 'node:crypto';
import { createNode } from 'zlayer-consensus';
import type { AppNode } from 'zlayer-consensus/app';
import { serveRpc } from '../../shared/rpc.ts';
import { runLoad } from '../support/load.ts';
import type { NodeMethods } from '../support/node-methods.ts';
import { ACCOUNT_IDS, type LedgerApp, type LedgerStore, ledgerApp } from './ledger.ts';
import type { MemberMethods } from './systems.ts';

let node: AppNode<LedgerApp> & { readonly ready: Promise<unknown> };
let count = 0;

async function transfer(): Promise<void> {
  count += 1;
  const [from = '', to = ''] = [count, 7 * count + 1].map((number) => ACCOUNT_IDS[number % ACCOUNT_IDS.length]);
  const result = await node.commands.transfer({ from, to, cents: 5 }, { idempotencyKey: randomUUID() });
  if (!result.ok) {
    throw new Error(`a transfer was rejected with ${JSON.stringify(result)}`);
  }
}

serveRpc<Pick<NodeMethods, 'start' | 'lead' | 'propose'> & Pick<MemberMethods, 'status'>>({
  async start({ nodeId, addresses, directory = '', config }) {
    const address = addresses[nodeId - 1] ?? '';
    // Safe: `systems.ts` passes the argument.
    const app = ledgerApp(process.argv[2] as LedgerStore, directory);
    const logger = { debug() {}, info() {}, warn() {}, error: console.error };
    node = await createNode({ id: nodeId, address, peers: addresses, directory, config, app, logger });
    return { address };
  },
  async lead() {
    await node.ready;
    if (!node.isLeader()) {
      await node.transferLeadership(node.nodeId);
    }
    await Promise.all(ACCOUNT_IDS.map((id) => node.commands.open(id)));
    return null;
  },
  propose: ({ load }) => runLoad(transfer, load),
  async status() {
    const { user, system } = process.cpuUsage();
    return { isLeader: node.isLeader(), term: node.metrics().currentTerm, cpuUs: user + system };
  },
});
