/** `etcdserverpb.KV`: reads, writes, transactions and compaction. */

import {
  checkRequest,
  type DeleteRequest,
  type DeleteResponse,
  KEYS_PER_STEP,
  type Operation,
} from 'zlayer-coordination';
import {
  compactRequest,
  deleteMessage,
  deleteRequest,
  putMessage,
  putRequest,
  rangeMessage,
  rangeRequest,
  transactionMessage,
  transactionRequest,
} from '../kv/convert.ts';
import { RangeReader } from '../kv/range-reader.ts';
import { rangeStream } from '../kv/range-stream.ts';
import type { Member } from '../member/member.ts';
import type { CompactionMessage, DeleteRangeMessage, PutMessage, RangeMessage, TxnMessage } from '../wire/messages.ts';
import type { Service } from './grpc-server.ts';
import { cancellable, stream, unary } from './methods.ts';
import { unknownOutcome } from './status.ts';

export function kvService(member: Member, operationsMax: number): Service {
  const reader = new RangeReader(member.state);
  return {
    Range: unary(async (message: RangeMessage) => {
      const request = rangeRequest(message);
      await member.read(message.serializable ? 'stale' : 'linearizable', () => null);
      const response = await reader.read(request);
      return rangeMessage(response, member.header(response.revision));
    }),
    RangeStream: stream((message: RangeMessage) => rangeStream(member, reader, message)),
    Put: cancellable(async (message: PutMessage, signal) => {
      const response = await member.change(putRequest(message), signal);
      return putMessage(response, member.header(response.revision));
    }),
    DeleteRange: cancellable(async (message: DeleteRangeMessage, signal) => {
      const request = { ...deleteRequest(message), keysPerStep: KEYS_PER_STEP };
      const response = await member.change(request, signal);
      const deleted = response.isDeferred ? await readDeleted(member, reader, request, response) : response;
      return deleteMessage(deleted, member.header(response.revision));
    }),
    Txn: cancellable(async (message: TxnMessage, signal) => {
      const request = transactionRequest(message);
      checkRequest(request, { operationsMax });
      const response = await (isRead(request)
        ? member.read(isSerializable(message) ? 'stale' : 'linearizable', (state) => state.readTransaction(request))
        : member.change(request, signal));
      return transactionMessage(response, member.header(response.revision));
    }),
    Compact: unary(async (message: CompactionMessage) => {
      const response = await member.change(compactRequest(message));
      const reclaimed = member.space.reclaim();
      if (message.physical) {
        await reclaimed;
      } else {
        reclaimed.catch((error: unknown) => {
          member.logger.warn({ error }, `failed to delete compacted history; later writes will: ${String(error)}`);
        });
      }
      return { header: member.header(response.revision) };
    }),
  };
}

/**
 * Completes the response to a deferred deletion from the revision before it.
 * @throws StatusError if that fails, for example after a compaction; with a code that no client retries
 */
async function readDeleted(
  member: Member,
  reader: RangeReader,
  { type: _type, withPrevious = false, ...range }: DeleteRequest,
  response: DeleteResponse,
): Promise<DeleteResponse> {
  try {
    const revision = response.revision - 1;
    if (member.state.revisions.newest < response.revision) {
      await member.read('linearizable', () => null);
    }
    const { count, keyValues } = await reader.read({ ...range, type: 'range', revision, isCountOnly: !withPrevious });
    return { ...response, deleted: count ?? 0, previous: keyValues };
  } catch (error) {
    member.logger.warn(
      { error },
      `failed to count the keys that revision ${response.revision} deleted: ${String(error)}`,
    );
    throw unknownOutcome();
  }
}

function isRead(operation: Operation): boolean {
  return operation.type === 'transaction'
    ? operation.success.every(isRead) && operation.failure.every(isRead)
    : operation.type === 'range';
}

/** Unlike in etcd, a transaction that only compares is linearizable, because it has not requested a stale read. */
function isSerializable({ success, failure }: TxnMessage): boolean {
  const operations = [...success, ...failure];
  return operations.length > 0 && operations.every(({ requestRange }) => requestRange?.serializable === true);
}
