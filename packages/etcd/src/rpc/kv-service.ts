/** `etcdserverpb.KV`: keys and values. */

import { checkRequest, type Operation } from 'zlayer-coordination';
import { rangeStream } from '../kv/range-stream.ts';
import { compactRequest, deleteRequest, putRequest, rangeRequest, transactionRequest } from '../kv/to-request.ts';
import { deleteMessage, putMessage, rangeMessage, transactionMessage } from '../kv/to-response.ts';
import type { Member } from '../member/member.ts';
import type { CompactionMessage, DeleteRangeMessage, PutMessage, RangeMessage, TxnMessage } from '../wire/messages.ts';
import type { Service } from './grpc-server.ts';
import { stream, unary, waiting } from './methods.ts';

export function kvService(member: Member, operationsMax: number): Service {
  return {
    Range: unary(async (message: RangeMessage) => {
      const request = rangeRequest(message);
      const response = await member.read(message.serializable ? 'stale' : 'linearizable', (state) =>
        state.range(request),
      );
      return rangeMessage(response, member.header(response.revision));
    }),
    RangeStream: stream((message: RangeMessage) => rangeStream(member, message)),
    Put: waiting(async (message: PutMessage, signal) => {
      const response = await member.change(putRequest(message), signal);
      return putMessage(response, member.header(response.revision));
    }),
    DeleteRange: waiting(async (message: DeleteRangeMessage, signal) => {
      const response = await member.change(deleteRequest(message), signal);
      return deleteMessage(response, member.header(response.revision));
    }),
    Txn: waiting(async (message: TxnMessage, signal) => {
      const request = transactionRequest(message);
      checkRequest(request, { operationsMax });
      const response = await (isRead(request)
        ? member.read(isSerializable(message) ? 'stale' : 'linearizable', (state) => state.readTransaction(request))
        : member.change(request, signal));
      return transactionMessage(response, member.header(response.revision));
    }),
    // What was given up is removed later in any case, so that there is no use in waiting for it.
    Compact: unary(async (message: CompactionMessage) => {
      const response = await member.change(compactRequest(message));
      return { header: member.header(response.revision) };
    }),
  };
}

function isRead(operation: Operation): boolean {
  return operation.type === 'transaction'
    ? operation.success.every(isRead) && operation.failure.every(isRead)
    : operation.type === 'range';
}

/** One that only compares has not asked for that, although etcd takes it so. */
function isSerializable({ success, failure }: TxnMessage): boolean {
  const operations = [...success, ...failure];
  return operations.length > 0 && operations.every(({ requestRange }) => requestRange?.serializable === true);
}
