/** The server side of the peers' messages, as calls with an answer: for transports of one's own, and for tests. */

import { ConsensusError, describeValue, ProtocolError } from '../base/errors.ts';
import { checkFunction, checkNodeId, checkObject } from '../base/validation.ts';
import { decodeMessage, encodeMessage } from '../codec/message-bytes.ts';
import { decodeSnapshotHeader, encodeSnapshotHeader } from '../codec/peer-bytes.ts';
import type { NodeId } from '../core/ids.ts';
import type {
  AppendRequest,
  AppendResponse,
  HeartbeatRequest,
  HeartbeatResponse,
  Message,
  PreVoteRequest,
  PreVoteResponse,
  TimeoutNow,
  VoteRequest,
  VoteResponse,
} from '../core/message.ts';
import type { CallKind } from '../engine/calls.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { SnapshotHeader } from '../ports/snapshot-store.ts';
import { streamSnapshot } from '../snapshot/snapshot-stream.ts';

type Question = AppendRequest | VoteRequest | PreVoteRequest | HeartbeatRequest;

interface AnswerOf {
  readonly 'append-request': AppendResponse;
  readonly 'vote-request': VoteResponse;
  readonly 'pre-vote-request': PreVoteResponse;
  readonly 'heartbeat-request': HeartbeatResponse;
}

const ANSWER: CallKind = Object.freeze({ what: 'answering a peer', outcome: 'the message may have taken effect' });

export class RpcCalls {
  readonly #runtime: Runtime;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /** Resolves with this node's answer, which leaves only after what it promises is durable. */
  async ask<Q extends Question>(type: Q['type'], from: NodeId, question: Q): Promise<AnswerOf[Q['type']]> {
    const { inbound } = this.#runtime;
    const { group, context } = this.#runtime;
    const { calls } = group;
    checkNodeId(from);
    const checked = asRead(type, question);
    this.#runtime.assertRunning();
    // The core answers each question with the message that goes with it.
    return await calls.wait(ANSWER, { timeoutMs: context.config.rpcTimeoutMs }, ({ id }) =>
      inbound.receive(from, checked, (message) => calls.resolve(id, message)),
    );
  }

  /** What has no answer. */
  tell(from: NodeId, message: TimeoutNow): void {
    checkNodeId(from);
    const checked = asRead('timeout-now', message);
    this.#runtime.assertRunning();
    this.#runtime.inbound.receive(from, checked, () => undefined);
  }

  /** Takes a whole snapshot; `chunks` starts at the offset that this node wants, after an earlier stream broke. */
  async installSnapshot(
    from: NodeId,
    header: SnapshotHeader,
    chunks: (fromOffset: number) => AsyncIterable<Uint8Array>,
  ): Promise<Message> {
    checkNodeId(from);
    checkObject('the header of a snapshot', header);
    checkFunction('chunks', chunks);
    const checked = throughBytes('snapshot header', () => decodeSnapshotHeader(encodeSnapshotHeader(header)));
    this.#runtime.assertRunning();
    const { snapshots } = this.#runtime;
    const { context } = this.#runtime;
    const { snapshotTimeoutMs: timeoutMs, snapshotChunkBytes } = context.config;
    try {
      return await streamSnapshot({
        header: checked,
        chunks: (fromOffset) => checkedChunks(chunks(fromOffset)),
        maxChunkBytes: () => snapshotChunkBytes,
        send: (piece) => snapshots.receiver.take(from, piece, timeoutMs),
      });
    } catch (error) {
      this.#runtime.assertRunning();
      throw error;
    }
  }
}

/** Whatever a transport of one's own hands over: only what would have come through one of ours reaches the core. */
function asRead(type: Message['type'], message: Message): Message {
  checkObject('a message', message);
  if (message.type !== type) {
    throw new TypeError(`this call takes a ${type}, not ${describeValue(message.type)}`);
  }
  return throughBytes(type, () => decodeMessage(new Uint8Array(Buffer.concat(encodeMessage(message)))));
}

async function* checkedChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) {
    if (!(chunk instanceof Uint8Array)) {
      throw new ProtocolError('a snapshot chunk is not a Uint8Array');
    }
    yield chunk;
  }
}

/** @throws ProtocolError for what has no bytes */
function throughBytes<T>(what: string, convert: () => T): T {
  try {
    return convert();
  } catch (error) {
    throw ConsensusError.is(error) ? error : new ProtocolError(`this is no ${what}`, error);
  }
}
