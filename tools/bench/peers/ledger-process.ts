/** Runs one node of the ledger in memory. Its `propose` makes transfers. */
import { createNode } from 'zlayer-consensus';
import type { AppNode } from 'zlayer-consensus/app';
import { serveRpc } from '../../shared/rpc.ts';
import { runLoad } from '../support/load.ts';
import type { NodeMethods } from '../support/node-methods.ts';
import { accountId, ledgerInMemory, SMALL_LEDGER, transferAtRandom } from './ledger.ts';
import type { MemberMethods } from './systems.ts';

let node: AppNode<typeof ledgerInMemory> & { readonly ready: Promise<unknown> };

serveRpc<Pick<NodeMethods, 'start' | 'lead' | 'propose'> & Pick<MemberMethods, 'status'>>({
  async start({ nodeId, addresses, directory = '', config }) {
    const address = addresses[nodeId - 1] ?? '';
    const logger = { debug() {}, info() {}, warn() {}, error: console.error };
    node = await createNode({ id: nodeId, address, peers: addresses, directory, config, app: ledgerInMemory, logger });
    return { address };
  },
  async lead() {
    await node.ready;
    if (!node.isLeader()) {
      await node.transferLeadership(node.nodeId);
    }
    await Promise.all(Array.from({ length: SMALL_LEDGER.accounts }, (_, at) => node.commands.open(accountId(at))));
    return null;
  },
  propose: ({ load }) => runLoad(() => transferAtRandom(node.commands, SMALL_LEDGER), load),
  async status() {
    const { user, system } = process.cpuUsage();
    return { isLeader: node.isLeader(), term: node.metrics().currentTerm, cpuUs: user + system };
  },
});
