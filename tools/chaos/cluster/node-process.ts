/** The process of one node. It serves peers and clients, and executes the commands of the harness. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { flushCompileCache } from 'node:module';
import { text } from 'node:stream/consumers';
import { ConsensusError } from 'zlayer-consensus';
import type { RaftService } from 'zlayer-consensus/network/http';
import { notifyParent, serveRpc } from '../../shared/rpc.ts';
import { tokenOf } from '../cleanup/run-id.ts';
import { NOT_APPLIED } from '../client/call-node.ts';
import type { OperationRequest, OperationResponse } from '../client/protocol.ts';
import { occupy } from './neighbour.ts';
import type { NodeCommands, NodeSetup, NodeStatus, NodeStopped } from './node-commands.ts';
import { OperationError, type Replica, type StartReplica } from './replica.ts';

/** The limit of a membership change, which may have to wait for a learner to catch up. */
const CHANGE = { timeoutMs: 8000 };

const stopping = new AbortController();
const opened = Promise.withResolvers<Replica>();
let replica: Replica | null = null;

function running(): Replica {
  return replica ?? assert.fail('the node is still starting');
}

/** Does not wait for the replica, which may need its peers, or may have to be added to the cluster. */
async function start(setup: NodeSetup): Promise<NodeCommands['start']['result']> {
  const { nodeId: id, peerAddress: address, peers, directory, config, run } = setup;
  const { startReplica }: { startReplica: StartReplica } = await import(`../${setup.workload}/replica.ts`);
  flushCompileCache();
  const peerPort = Promise.withResolvers<number>();
  const listen = async (service: RaftService): Promise<void> => {
    const server = createServer(service);
    service.attach(server);
    peerPort.resolve(await listenAt(server, setup.peerHost, setup.peerPort));
  };
  // `listen` would move the node of a database to the application's thread.
  const hasOwnServer = setup.workload === 'sqlite' && address === `${setup.peerHost}:${setup.peerPort}`;
  const options = { id, address, peers, directory, config, logger, authToken: tokenOf(run), signal: stopping.signal };
  startReplica(hasOwnServer ? options : { ...options, listen }, setup)
    .then(watch)
    .catch((error) => {
      peerPort.reject(error);
      reportStop(error);
    });
  if (hasOwnServer) {
    peerPort.resolve(setup.peerPort);
  }
  const clients = createServer((request, response) => {
    // Ports are reused, so a request for another path was meant for another run or node.
    if (request.url !== `/${run}/${id}`) {
      response.writeHead(404).end();
      return;
    }
    text(request).then(
      async (body) => response.end(JSON.stringify(await perform(JSON.parse(body)))),
      () => response.destroy(),
    );
  });
  return { peerPort: await peerPort.promise, clientPort: await listenAt(clients, setup.clientHost, setup.clientPort) };
}

async function listenAt(server: Server, host: string, port: number): Promise<number> {
  await once(server.listen(port, host), 'listening');
  return Number(Object(server.address())['port']);
}

async function perform(request: OperationRequest): Promise<OperationResponse> {
  if (replica?.perform === undefined) {
    return { type: 'error', code: 'STARTING', retry: 'safe', message: 'the node is still starting' };
  }
  try {
    return { type: 'ok', output: await replica.perform(request) };
  } catch (error) {
    const isKnown = ConsensusError.is(error) || error instanceof OperationError;
    if (isKnown && (error.retry !== 'never' || NOT_APPLIED.has(error.code))) {
      return { type: 'error', code: error.code, retry: error.retry, message: error.message };
    }
    reportStop(new Error('an operation failed with an error that no fault explains', { cause: error }));
    return { type: 'error', code: 'INTERNAL', retry: 'unsafe', message: String(error) };
  }
}

/** Logs events, and rejects at a fatal stop. The process keeps serving, so that clients receive the error. */
async function watch(started: Replica): Promise<void> {
  replica = started;
  opened.resolve(started);
  for await (const event of started.node.events()) {
    note('event', event);
  }
  assert.ifError(stopping.signal.aborted ? null : started.node.metrics().stopped);
}

function reportStop(error: unknown): void {
  console.error(error);
  notifyParent({ message: explain(error) } satisfies NodeStopped);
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
  const json = JSON.stringify(fields, (_, value: unknown) => (value instanceof Error ? explain(value) : value));
  process.stdout.write(
    `${new Date().toISOString()} ${(performance.timeOrigin + performance.now()).toFixed(0)} ${what} ${json}\n`,
  );
}

const logAt = (level: string) => (fields: object, message: string) => note(`${level} ${message}`, fields);
const logger = { debug: () => undefined, info: logAt('info'), warn: logAt('warn'), error: logAt('error') };

async function status(): Promise<NodeStatus> {
  const metrics = running().node.metrics();
  const { configs, nodes } = metrics.membership.membership;
  return {
    role: metrics.state,
    term: metrics.currentTerm,
    leaderId: metrics.currentLeader,
    voterIds: [...new Set(configs.flatMap((ids) => [...ids]))],
    memberIds: [...nodes.keys()],
    lastLogIndex: metrics.lastLogIndex,
    appliedIndex: metrics.lastApplied.index,
    memoryMib: Math.round(process.resourceUsage().maxRSS / 1024),
  };
}

serveRpc<NodeCommands>({
  start,
  status,
  async stop() {
    stopping.abort();
    await replica?.stop();
  },
  'add-voter': ({ nodeId, address }) => running().node.addVoter(nodeId, address, CHANGE),
  'change-voters': ({ nodeIds }) => running().node.changeMembership(nodeIds, { ...CHANGE, retain: true }),
  async remove({ nodeId }) {
    await running().beforeRemoval?.(nodeId, CHANGE.timeoutMs);
    await running().node.removeMember(nodeId, CHANGE);
  },
  transfer: ({ nodeId }) => running().node.transferLeadership(nodeId, CHANGE),
  serve: async ({ timeoutMs }) => await (await opened.promise).serve(timeoutMs),
  async digest() {
    const { appliedIndex } = await status();
    return { appliedIndex, ...(running().digest?.() ?? assert.fail('this workload has no digest')) };
  },
  ledger: async () => running().ledger?.() ?? null,
  drain: async ({ nodeId }) => await running().drain?.(nodeId),
  report: async () => running().report?.() ?? assert.fail('this node is not a host'),
  occupy: ({ variant, holdMs }) => occupy(variant, holdMs).catch(reportStop),
  'die-in-transaction': async () => replica?.dieInTransaction?.(),
});
