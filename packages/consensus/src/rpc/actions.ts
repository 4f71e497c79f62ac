/** What a person may ask of a running cluster. Each is an event of the node, with who asked. */
import type { IncomingMessage } from 'node:http';
import { ProtocolError } from '../base/errors.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';

/** The body of a request for an action; what an action does not know is refused. */
export interface ActionRequest {
  readonly id?: NodeId;
  readonly address?: string;
  /** Add it without a vote. */
  readonly isLearner?: boolean;
  /** Remove it although no majority of the others answers. */
  readonly force?: boolean;
  readonly timeoutMs?: number;
}

interface Action {
  readonly fields: readonly (keyof ActionRequest)[];
  /** As in "asked to ...". */
  readonly words: (request: ActionRequest) => string;
  readonly run: (
    node: ConsensusNode<unknown, unknown>,
    request: ActionRequest,
    signal: AbortSignal,
  ) => Promise<unknown>;
}

export const ACTIONS: ReadonlyMap<string, Action> = new Map<string, Action>([
  [
    'add',
    {
      fields: ['id', 'address', 'isLearner', 'timeoutMs'],
      words: ({ id, address, isLearner }) =>
        `add node ${id} at ${address} as ${isLearner === true ? 'learner' : 'voter'}`,
      run: async (node, { id, address = '', isLearner, timeoutMs }, signal) => {
        const add = isLearner === true ? 'addLearner' : 'addVoter';
        await node[add](requireId(id), address, { timeoutMs, signal });
      },
    },
  ],
  [
    'remove',
    {
      fields: ['id', 'force', 'timeoutMs'],
      words: ({ id, force }) => `remove node ${id}${force === true ? ', whatever becomes of the majority' : ''}`,
      run: async (node, { id, force = false, timeoutMs }, signal) =>
        await node.removeMember(requireId(id), { force, timeoutMs, signal }),
    },
  ],
  [
    'transfer',
    {
      fields: ['id', 'timeoutMs'],
      words: ({ id }) => `hand over the leadership${id === undefined ? '' : ` to node ${id}`}`,
      run: async (node, { id, timeoutMs }, signal) =>
        await node.transferLeadership(id === undefined ? null : requireId(id), { timeoutMs, signal }),
    },
  ],
  [
    'drain',
    {
      fields: ['timeoutMs'],
      words: () => 'get ready to be stopped',
      run: async (node, { timeoutMs }, signal) => await node.drain({ timeoutMs, signal }),
    },
  ],
  [
    'snapshot',
    {
      fields: [],
      words: () => 'build a snapshot',
      run: async (node) => await node.raft.trigger().snapshot(),
    },
  ],
  [
    'accept-log-loss',
    {
      fields: ['timeoutMs'],
      words: () => 'vote normally although it may have lost entries',
      run: async (node, { timeoutMs }, signal) => await node.acceptLogLoss({ timeoutMs, signal }),
    },
  ],
  [
    'accept-clock-jump',
    {
      fields: ['timeoutMs'],
      words: () => 'accept a jump of the wall clocks',
      run: async (node, { timeoutMs }, signal) => await node.acceptClockJump({ timeoutMs, signal }),
    },
  ],
]);

/** Bytes of a request for an action: an address and some words. */
const BODY_BYTES_MAX = 4096;

/**
 * Does what the body of a request says, unless whoever asked hangs up before it is done.
 * @throws ProtocolError for a body that makes no sense, and whatever the call of the node throws
 */
export async function act(node: ConsensusNode<unknown, unknown>, name: string, from: IncomingMessage): Promise<void> {
  const action = ACTIONS.get(name);
  if (action === undefined) {
    throw new ProtocolError(`there is no action '${name}'; there are ${[...ACTIONS.keys()].join(', ')}`);
  }
  const request = await readRequest(from, action.fields);
  const remote = from.socket.remoteAddress ?? 'unknown';
  const message = `${remote} asked this node to ${action.words(request)}`;
  node.raft.runtime.context.events.emit({ type: 'action-requested', action: name, message });
  const gone = new AbortController();
  const giveUp = (): void => gone.abort();
  from.socket.once('close', giveUp);
  try {
    await action.run(node, request, gone.signal);
  } finally {
    from.socket.off('close', giveUp);
  }
}

const TYPES: { readonly [Field in keyof ActionRequest]-?: string } = {
  id: 'number',
  address: 'string',
  isLearner: 'boolean',
  force: 'boolean',
  timeoutMs: 'number',
};

async function readRequest(from: IncomingMessage, fields: readonly (keyof ActionRequest)[]): Promise<ActionRequest> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of from as AsyncIterable<Buffer>) {
    bytes += chunk.byteLength;
    if (bytes > BODY_BYTES_MAX) {
      throw new ProtocolError(`the request has more than ${BODY_BYTES_MAX} bytes`);
    }
    chunks.push(chunk);
  }
  const text = Buffer.concat(chunks).toString();
  let value: unknown;
  try {
    value = text === '' ? {} : JSON.parse(text);
  } catch {
    throw new ProtocolError('the request is no JSON');
  }
  const isRight = (field: string, of: unknown): boolean =>
    fields.some((known) => known === field && typeof of === TYPES[known]);
  if (typeof value !== 'object' || value === null || !Object.entries(value).every(([name, of]) => isRight(name, of))) {
    throw new ProtocolError(`the request may have ${fields.join(', ') || 'no fields'}, and nothing else`);
  }
  return value;
}

function requireId(id: NodeId | undefined): NodeId {
  if (isNodeId(id)) {
    return id;
  }
  throw new ProtocolError('the request needs the id of a node: a positive whole number');
}
