/** What a request of a session returned, as long as its caller may ask again; and its bytes in a state that is stored. */

import { ApplyFailedError, CorruptionError } from '../base/errors.ts';
import type { MakeError } from '../codec/bytes.ts';
import { ByteReader, ByteWriter } from '../codec/bytes.ts';
import type { LogId } from '../core/ids.ts';
import { FailedRequest } from '../ports/apply-function.ts';
import type { Codec } from '../ports/codec.ts';
import { KeptResponse, kept, Refusal } from './result-codec.ts';

/** Texts, numbers and the like stand for themselves. */
export type Answer = KeptResponse | KeptFailure | string | number | bigint | boolean | null | undefined;

/** `apply` threw for the request. */
class KeptFailure {
  readonly error: ApplyFailedError;
  /** Without the message, which may differ from node to node. */
  readonly bytes: Uint8Array;

  constructor(error: ApplyFailedError) {
    const { logId, isUndone, thrown } = error;
    const writer = new ByteWriter();
    writer.logId(logId);
    writer.boolean(isUndone);
    writer.string(thrown.name);
    writer.string(JSON.stringify(thrown.fields));
    this.error = error;
    this.bytes = writer.finish();
  }
}

/** Stands for a response that was given up. */
export const GIVEN_UP: KeptResponse = new KeptResponse(null, new Error('it was given up to make room for others'));

const VALUE = 0;
const RESPONSE = 1;
const FAILURE = 2;
const NO_RESPONSE = 3;

/** `response` is what the state machine returned. */
export function answerOf(codec: Codec<unknown, unknown>, logId: LogId, response: unknown): Answer {
  if (response instanceof FailedRequest) {
    return new KeptFailure(new ApplyFailedError(logId, response.isUndone, response.thrown));
  }
  // What `kept` does not encode stands for itself.
  const answer = kept(codec, response) as Exclude<Answer, KeptFailure>;
  const isShared = answer instanceof KeptResponse && (answer.bytes?.buffer.byteLength ?? 0) > answerBytes(answer);
  // It may be kept for long: not with the memory that it shares with others.
  return isShared ? new KeptResponse(new Uint8Array(answer.bytes ?? []), null) : answer;
}

/** What stands among the results of `apply` for a request that was applied before. */
export function resultOf(answer: Answer): unknown {
  return answer instanceof KeptFailure ? new Refusal(answer.error) : answer;
}

/** The same whether it was kept as it is or came out of a snapshot. */
export function answerBytes(answer: Answer): number {
  if (answer instanceof KeptResponse || answer instanceof KeptFailure) {
    return answer.bytes?.byteLength ?? 0;
  }
  if (typeof answer === 'bigint') {
    return answer.toString(16).length;
  }
  return typeof answer === 'string' ? answer.length : 0;
}

export function encodeAnswer(codec: Codec<unknown, unknown>, answer: Answer): Uint8Array {
  if (answer instanceof KeptFailure) {
    return Buffer.concat([Uint8Array.of(FAILURE), answer.bytes]);
  }
  if (!(answer instanceof KeptResponse)) {
    return Buffer.concat([Uint8Array.of(VALUE), codec.encodeResponse(answer)]);
  }
  return answer.bytes === null ? Uint8Array.of(NO_RESPONSE) : Buffer.concat([Uint8Array.of(RESPONSE), answer.bytes]);
}

/** @throws CorruptionError */
export function decodeAnswer(codec: Codec<unknown, unknown>, bytes: Uint8Array): Answer {
  const reader = new ByteReader(bytes, damaged);
  const type = reader.u8();
  switch (type) {
    case VALUE:
      // It was encoded as one.
      return codec.decodeResponse(bytes.subarray(1)) as Answer;
    case RESPONSE:
      return new KeptResponse(new Uint8Array(bytes.subarray(1)), null);
    case FAILURE:
      return readFailure(reader);
    case NO_RESPONSE:
      return GIVEN_UP;
  }
  throw damaged(`a response of type ${type}`);
}

function readFailure(reader: ByteReader): KeptFailure {
  const [logId, isUndone, name, fields] = [reader.logId(), reader.boolean(), reader.string(), reader.string()];
  const message = 'the message is no longer known, as this node has restarted since';
  return new KeptFailure(new ApplyFailedError(logId, isUndone, { name, message, fields: JSON.parse(fields) }));
}

const damaged: MakeError = (problem, cause) =>
  new CorruptionError(`the client sessions are damaged: ${problem}`, cause);
