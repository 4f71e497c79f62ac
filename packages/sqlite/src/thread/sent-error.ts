/** Errors between threads: a clone of an error of ours lacks what makes it one, such as its code. */
import { ConsensusError, type ErrorCode } from 'zlayer-consensus';
import { ReplicaFileError, type ReplicaFileErrorCode } from '../errors.ts';

export type SentError =
  | { readonly type: 'cloned'; readonly error: unknown }
  | { readonly type: 'file'; readonly code: ReplicaFileErrorCode; readonly message: string }
  | { readonly type: 'library'; readonly code: ErrorCode; readonly message: string; readonly fields: object };

export function toSentError(error: unknown): SentError {
  if (error instanceof ReplicaFileError) {
    return { type: 'file', code: error.code, message: error.message };
  }
  if (ConsensusError.is(error)) {
    return { type: 'library', code: error.code, message: error.message, fields: { ...error } };
  }
  return { type: 'cloned', error };
}

export function fromSentError(sent: SentError): unknown {
  if (sent.type === 'file') {
    return new ReplicaFileError(sent.code, sent.message);
  }
  return sent.type === 'cloned' ? sent.error : Object.assign(new ConsensusError(sent.code, sent.message), sent.fields);
}
