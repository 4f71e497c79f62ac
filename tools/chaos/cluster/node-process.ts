/** The process of one node. It serves peers and clients, and executes the commands of the harness. */

import { createServer, type RequestListener, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { ConsensusError, ConsensusNodeBuilder, openDurableStorage } from 'zlayer-consensus';
import { HttpNetwork, raftService } from 'zlayer-consensus/network/http';
import { notifyParent, serveRpc } from '../../shared/rpc.ts';
import { tokenOf } from '../cleanup/run-id.ts';
import type { NodeCommands, NodeSetup, NodeStatus, NodeStopped } from './node-commands.ts';
import { type Replica, startReplica } from './replica.ts';

/** The timeout of a membership change, which may have to wait for a learner to catch up. */
const CHANGE_MS = 8000;

interface Started extends Replica {
  readonly servers: readonly Server[];
}

let started: Started | null = null;

function running(): Started {
  if (started === null) {
    throw new Error('the node was not started');
  }
  return started;
}

async function start(setup: NodeSetup): Promise<NodeCommands['start']['result']> {
  const storage = await openDurableStorage({ directory: setup.directory });
  const builder = new ConsensusNodeBuilder(setup.nodeId, setup.peerAddress)
    .withConfig(setup.config)
    .withLogger(logger(setup.nodeId));
  const network = new HttpNetwork({ authToken: tokenOf(setup.run) });
  const replica = await startReplica({ setup, builder, storage, network });
  const { node } = replica;
  void watch(node);
  const raft = raftService(node.raft, { authToken: tokenOf(setup.run) });
  const peers = await listen(raft, setup.peerHost, setup.peerPort);
  raft.attach(peers);
  const clients = await listen(replica.service, setup.clientHost, setup.clientPort);
  started = { ...replica, servers: [peers, clients] };
  return { peerPort: portOf(peers), clientPort: portOf(clients) };
}

async function listen(handler: RequestListener, host: string, port: number): Promise<Server> {
  const server = createServer(handler);
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen(port, host, resolve);
  });
  return server;
}

/** Safe: the server listens on a TCP port. */
function portOf(server: Server): number {
  return (server.address() as AddressInfo).port;
}

/** Logs events and reports a fatal stop. The process keeps serving, so that clients receive the error. */
async function watch(node: Replica['node']): Promise<void> {
  for await (const event of node.events()) {
    note('event', event);
    if (event.type !== 'stopped' || event.error === null) {
      continue;
    }
    const code = ConsensusError.is(event.error) ? event.error.code : '';
    const notification: NodeStopped = { type: 'stopped', code, message: explain(event.error) };
    notifyParent(notification);
  }
}

/** Formats an error with its chain of causes. */
function explain(error: unknown): string {
  if (!(error instanceof Error)) {
    return String(error);
  }
  return error.cause === undefined ? error.message : `${error.message} <- ${explain(error.cause)}`;
}

/** Writes a line to the log of the process. */
function note(what: string, fields: object): void {
  const text = JSON.stringify(fields, (_, value: unknown) => (value instanceof Error ? explain(value) : value));
  process.stdout.write(
    `${new Date().toISOString()} ${(performance.timeOrigin + performance.now()).toFixed(0)} ${what} ${text}\n`,
  );
}

function logger(
  nodeId: number,
): Record<'debug' | 'info' | 'warn' | 'error', (fields: object, message: string) => void> {
  const write = (level: string) => (fields: object, message: string) =>
    note(`${level} node ${nodeId} ${message}`, fields);
  return { debug: () => undefined, info: write('info'), warn: write('warn'), error: write('error') };
}

function status(): NodeStatus {
  const { node } = running();
  const metrics = node.metrics();
  return {
    role: metrics.state,
    term: metrics.currentTerm,
    leaderId: metrics.currentLeader,
    voterIds: node.voterIds(),
    memberIds: node.allMemberIds(),
    lastLogIndex: metrics.lastLogIndex,
    appliedIndex: metrics.lastApplied.index,
    snapshotIndex: metrics.snapshot.index,
    memoryMib: Math.round(process.resourceUsage().maxRSS / 1024),
    stopped: metrics.stopped === null ? null : explain(metrics.stopped),
  };
}

async function stop(): Promise<null> {
  const { node, servers } = running();
  await node.shutdown();
  for (const server of servers) {
    server.close();
    server.closeAllConnections();
  }
  return null;
}

serveRpc<NodeCommands>({
  start,
  stop,
  async form({ peers }) {
    await running().node.bootstrapIfNeeded({ peers });
    return null;
  },
  async 'add-voter'({ nodeId, address }) {
    await running().node.addVoter(nodeId, address, { timeoutMs: CHANGE_MS });
    return null;
  },
  async 'change-voters'({ nodeIds }) {
    await running().node.changeMembership(nodeIds, { retain: true, timeoutMs: CHANGE_MS });
    return null;
  },
  async remove({ nodeId }) {
    await running().node.removeMember(nodeId, { timeoutMs: CHANGE_MS });
    return null;
  },
  async transfer({ nodeId }) {
    await running().node.transferLeadership(nodeId, { timeoutMs: CHANGE_MS });
    return null;
  },
  status: async () => status(),
  async serve({ timeoutMs }) {
    const { index } = await running().node.ensureLinearizable({ timeoutMs });
    return { readIndex: index };
  },
  async digest() {
    const { node, digest } = running();
    return { appliedIndex: node.metrics().lastApplied.index, ...digest() };
  },
  ledger: async () => running().ledger(),
});
