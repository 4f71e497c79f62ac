/** Starts a node with the state machine of the workload, and serves client operations at `POST /RUN/NODE`. */
import { createHash } from 'node:crypto';
import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http';
import { ConsensusError, type ConsensusNode, type ConsensusNodeBuilder, type DurableStorage } from 'zlayer-consensus';
import type { Network } from 'zlayer-consensus/ports';
import { coordinate, diskStateMachine, memoryStateMachine } from 'zlayer-coordination';
import type { ClientOutput, OperationRequest, OperationResponse } from '../client/protocol.ts';
import {
  type ChaosRequest,
  type ChaosResponse,
  type ChaosState,
  digestOf,
  stateInMemory,
  stateOnDisk,
} from './chaos-state.ts';
import type { NodeSetup } from './node-commands.ts';

/** Shorter than the client's timeout, so that the node usually reports the outcome itself. */
const OPERATION_MS = 2000;

export interface OperationServiceOptions {
  readonly node: ConsensusNode<ChaosRequest, ChaosResponse>;
  readonly state: ChaosState;
  /** `/RUN/NODE`. Ports are reused, so a request for another path was meant for another run or node. */
  readonly path: string;
}

function operationService({
  node,
  state,
  path,
}: OperationServiceOptions): (request: IncomingMessage, response: ServerResponse) => void {
  const serve = async (request: IncomingMessage): Promise<OperationResponse> => {
    try {
      return { type: 'ok', output: await perform(node, state, await readBody(request)) };
    } catch (error) {
      if (!ConsensusError.is(error)) {
        return { type: 'error', code: 'INTERNAL', retry: 'unsafe', message: String(error) };
      }
      const { code, retry, message } = error;
      return { type: 'error', code, retry, message };
    }
  };
  return (request, response) => {
    if (request.url !== path) {
      response.writeHead(404).end();
      return;
    }
    void serve(request).then((answer) => {
      response.writeHead(200, { 'content-type': 'application/json' });
      response.end(JSON.stringify(answer));
    });
  };
}

async function perform(
  node: ConsensusNode<ChaosRequest, ChaosResponse>,
  state: ChaosState,
  { id, input, level }: OperationRequest,
): Promise<ClientOutput> {
  const reading = { consistency: level, timeoutMs: OPERATION_MS };
  switch (input.type) {
    case 'get':
      return await node.read(() => state.get(input.key), reading);
    case 'list':
      return await node.read(() => state.list(input.prefix), reading);
    default:
      return await node.propose({ id, ...input }, { timeoutMs: OPERATION_MS });
  }
}

/** The body is not validated, because it comes from the run's own client. */
async function readBody(request: IncomingMessage): Promise<OperationRequest> {
  const chunks: Buffer[] = [];
  for await (const chunk of request as AsyncIterable<Buffer>) {
    chunks.push(chunk);
  }
  return JSON.parse(Buffer.concat(chunks).toString('utf8')) as OperationRequest;
}

export interface Replica {
  readonly node: ConsensusNode<unknown, unknown>;
  /** Handles HTTP requests from clients of the `keys` workload. */
  readonly service: RequestListener;
  /** Returns a hash of the state and the number of keys, for comparing replicas. */
  readonly digest: () => { readonly digest: string; readonly keys: number };
  /** Returns pairs of an operation ID and the number of times that write was applied. */
  readonly ledger: () => readonly (readonly [number, number])[];
}

export interface ReplicaDeps {
  readonly setup: NodeSetup;
  readonly builder: ConsensusNodeBuilder;
  readonly storage: DurableStorage;
  readonly network: Network;
}

export async function startReplica(deps: ReplicaDeps): Promise<Replica> {
  return deps.setup.workload === 'locks' ? await startLocks(deps) : await startKeys(deps);
}

async function startKeys({ setup, builder, storage, network }: ReplicaDeps): Promise<Replica> {
  const state = setup.isStateOnDisk ? stateOnDisk(storage.stateDirectory) : stateInMemory();
  const node = await builder.buildWith(storage, state.stateMachine, network);
  return {
    node,
    service: operationService({ node, state, path: `/${setup.run}/${setup.nodeId}` }),
    digest: () => ({ digest: digestOf(state), keys: state.list('').length }),
    ledger: () => state.ledger(),
  };
}

/** Lock clients connect through the peer port, as an application's clients do. */
async function startLocks({ setup, builder, storage, network }: ReplicaDeps): Promise<Replica> {
  const state = setup.isStateOnDisk ? diskStateMachine({ directory: storage.stateDirectory }) : memoryStateMachine();
  const node = await builder.buildWith(storage, state, network);
  coordinate(node, state);
  return {
    node,
    service: (_, response) => response.writeHead(404).end(),
    digest: () => {
      const everything = { type: 'range', key: new Uint8Array(1), end: new Uint8Array(1) } as const;
      const { keyValues, revision } = state.range(everything);
      const content = JSON.stringify([revision, keyValues], (_, value) =>
        typeof value === 'bigint' ? `${value}` : value,
      );
      return { digest: createHash('sha256').update(content).digest('hex').slice(0, 16), keys: keyValues.length };
    },
    // For this workload, the watch events in the history serve as the ledger.
    ledger: () => [],
  };
}
