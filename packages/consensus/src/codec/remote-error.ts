/** Errors across the network: what a peer threw comes out at the other end as an error of the same kind. */

import type { ErrorCode } from '../base/error-codes.ts';
import {
  ApplyFailedError,
  BusyError,
  CompactedError,
  ConsensusError,
  IndeterminateError,
  InvalidRequestError,
  type LeaderNode,
  LeaseExpiredError,
  MembershipError,
  NoSpaceError,
  NotLeaderError,
  PayloadTooLargeError,
  type PeerRefusal,
  PeerRefusedError,
  ProtocolError,
  QuorumNotEnoughError,
  SerializationError,
  SessionExpiredError,
  SnapshotError,
  type ThrownError,
  TimeoutError,
  TransferError,
  UnauthenticatedError,
  UnreachableError,
} from '../base/errors.ts';
import { isCounter, isNodeId, type LogId, logId, NO_LOG_ID, type NodeId } from '../core/ids.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import type { RemoteFailure } from '../ports/network.ts';

/** Who failed, doing what. */
export interface RemoteContext {
  /** The peer that answered. */
  readonly nodeId: NodeId;
  readonly peerAddr: string;
  /**
   * Whether the failed request may have appended anything: `true` (the default) for a proposal, `false` for all that
   * only reads or offers. It decides what a peer's breakdown means.
   */
  readonly mayHaveAppended?: boolean;
  /** For a membership change, `UNREACHABLE` refers to the node being added. */
  readonly isChange?: boolean;
}

/** The code for anything other than a `ConsensusError`. */
const UNEXPECTED = 'UNEXPECTED';

/** A message is cut to this many characters. */
const MESSAGE_LENGTH_MAX = 4096;

/** The fields that make an error of this code what it is, besides message and leader. */
const DETAIL_FIELDS: { readonly [code in ErrorCode]?: readonly string[] } = {
  BUSY: ['limit', 'retryAfterMs'],
  NO_SPACE: ['nodes', 'minFreeBytes'],
  PAYLOAD_TOO_LARGE: ['sizeBytes', 'limitBytes'],
  INVALID_REQUEST: ['thrown'],
  APPLY_FAILED: ['logId', 'isUndone', 'thrown'],
  TIMEOUT: ['timeoutMs'],
  QUORUM_NOT_ENOUGH: ['voters', 'confirmed'],
  INDETERMINATE: ['logId', 'isApplied'],
  COMPACTED: ['oldestIndex'],
  UNREACHABLE: ['addr'],
  PEER_REFUSED: ['reason'],
  MEMBERSHIP: ['refusal'],
};

/** Anything that was thrown, ready to be sent. */
export function toRemoteFailure(error: unknown): RemoteFailure {
  if (!ConsensusError.is(error)) {
    const message = error instanceof Error ? `${error.name}: ${error.message}` : String(error);
    return { code: UNEXPECTED, message: clean(message), leaderId: null, leaderAddr: null };
  }
  // By field, not by class: the error may come from another copy of this package.
  const fields = error as ConsensusError & Partial<Pick<NotLeaderError, 'leaderId' | 'leaderNode'>>;
  const failure: RemoteFailure = {
    code: error.code,
    message: clean(error.message),
    leaderId: fields.leaderId ?? null,
    leaderAddr: fields.leaderNode?.addr ?? null,
  };
  const names = DETAIL_FIELDS[error.code];
  return names === undefined ? failure : { ...failure, details: pick(error, names) };
}

/**
 * The error that the caller of a remote request gets: with the code, the message, the leader and the details that the
 * peer sent.
 *
 * A stopped peer reports that only for requests it did not append, so this becomes `UNREACHABLE`: safe to retry
 * elsewhere. If it failed in another way (its storage failed, or it says something that this release does not know),
 * the code alone would not say whether the request took effect. Then the error is `INDETERMINATE` if anything may have
 * been appended.
 */
export function fromRemoteFailure(failure: RemoteFailure, context: RemoteContext): ConsensusError {
  const error = rebuild(failure, context);
  if (error === null) {
    return breakdown(failure, context);
  }
  error.message = failure.message;
  // The stack begins with the message. A BusyError has none.
  if (error.code !== 'BUSY') {
    Error.captureStackTrace(error, fromRemoteFailure);
  }
  return error;
}

function rebuild(failure: RemoteFailure, { nodeId, isChange = false }: RemoteContext): ConsensusError | null {
  const { message, leaderId } = failure;
  const details = fieldsOf(failure.details);
  switch (failure.code) {
    case 'NOT_LEADER':
      return new NotLeaderError(nodeId, leaderId, leaderNodeOf(failure));
    case 'BUSY':
      return new BusyError(textOf(details['limit']), message, retryAfterOf(details['retryAfterMs']));
    case 'NO_SPACE':
      return new NoSpaceError(nodeIdsOf(details['nodes']), numberOf(details['minFreeBytes']));
    case 'PAYLOAD_TOO_LARGE':
      return new PayloadTooLargeError(numberOf(details['sizeBytes']), numberOf(details['limitBytes']));
    case 'INVALID_REQUEST':
      return new InvalidRequestError(thrownOf(details['thrown']));
    case 'APPLY_FAILED':
      return new ApplyFailedError(
        logIdOf(details['logId']) ?? NO_LOG_ID,
        details['isUndone'] === true,
        thrownOf(details['thrown']),
      );
    case 'TIMEOUT':
      return new TimeoutError('the request', numberOf(details['timeoutMs']));
    case 'COMPACTED':
      return new CompactedError(0, numberOf(details['oldestIndex']));
    case 'QUORUM_NOT_ENOUGH':
      return new QuorumNotEnoughError(nodeIdsOf(details['voters']), nodeIdsOf(details['confirmed']));
    case 'INDETERMINATE':
      return new IndeterminateError(message, {
        logId: logIdOf(details['logId']),
        isApplied: details['isApplied'] === true,
        leaderId,
        leaderNode: leaderNodeOf(failure),
      });
    case 'UNREACHABLE':
      return isChange ? new UnreachableError(textOf(details['addr']), message) : null;
    case 'PEER_REFUSED':
      return new PeerRefusedError(refusalOf(details['reason']), message);
    case 'MEMBERSHIP':
      return membershipErrorOf(message, details['refusal']);
    default:
      return rebuildPlain(failure);
  }
}

/** Restores the details of `no-majority`, which name the voters that the operator has to repair or remove. */
function membershipErrorOf(message: string, details: JsonValue | undefined): MembershipError {
  const { code, voters, responsive } = fieldsOf(details);
  return code === 'no-majority'
    ? new MembershipError(message, { code, voters: nodeIdsOf(voters), responsive: nodeIdsOf(responsive) })
    : new MembershipError(message);
}

/** Errors that are nothing but code and message. */
function rebuildPlain({ code, message }: RemoteFailure): ConsensusError | null {
  switch (code) {
    case 'SERIALIZATION':
      return new SerializationError(message);
    case 'LEASE_EXPIRED':
      return new LeaseExpiredError(message);
    case 'SESSION_EXPIRED':
      return new SessionExpiredError(message);
    case 'TRANSFER':
      return new TransferError(message);
    case 'UNAUTHENTICATED':
      return new UnauthenticatedError(message);
    case 'PROTOCOL':
      return new ProtocolError(message);
    case 'SNAPSHOT':
      return new SnapshotError(message);
    case 'CONFIG':
    case 'NO_CLUSTER':
    case 'CHANGE_IN_PROGRESS':
    case 'ALREADY_INITIALIZED':
    case 'IDENTITY':
      // Code and message say it all.
      return new ConsensusError(code, message);
    default:
      return null;
  }
}

/** A node uses these codes only for requests that it did not append. */
const NOT_TAKEN: ReadonlySet<string> = new Set<ErrorCode>(['STOPPED', 'FATAL']);

function breakdown(
  failure: RemoteFailure,
  { nodeId, peerAddr, mayHaveAppended = true }: RemoteContext,
): ConsensusError {
  const what = `node ${nodeId} at ${peerAddr} failed (${failure.code}): ${failure.message}`;
  if (mayHaveAppended && !NOT_TAKEN.has(failure.code)) {
    return new IndeterminateError(what, { leaderId: failure.leaderId, leaderNode: leaderNodeOf(failure) });
  }
  return new UnreachableError(peerAddr, what);
}

function leaderNodeOf({ leaderAddr }: RemoteFailure): LeaderNode | null {
  return leaderAddr === null ? null : { addr: leaderAddr };
}

function pick(error: ConsensusError, names: readonly string[]): JsonValue {
  const fields = error as unknown as Readonly<Record<string, JsonValue | undefined>>;
  return Object.fromEntries(names.map((name) => [name, fields[name] ?? null]));
}

function fieldsOf(details: JsonValue | undefined): Readonly<Record<string, JsonValue | undefined>> {
  const isObject = typeof details === 'object' && details !== null && !Array.isArray(details);
  // An array was excluded, which the type of a readonly array hides from the compiler.
  return isObject ? (details as Readonly<Record<string, JsonValue>>) : {};
}

function textOf(value: JsonValue | undefined): string {
  return typeof value === 'string' ? value : '';
}

function numberOf(value: JsonValue | undefined): number {
  return typeof value === 'number' ? value : 0;
}

function retryAfterOf(value: JsonValue | undefined): number | null {
  return typeof value === 'number' ? value : null;
}

function nodeIdsOf(value: JsonValue | undefined): readonly NodeId[] {
  return Array.isArray(value) ? value.filter(isNodeId) : [];
}

function logIdOf(value: JsonValue | undefined): LogId | null {
  const { term, index } = fieldsOf(value);
  return isCounter(term) && isCounter(index) ? logId(term, index) : null;
}

function thrownOf(value: JsonValue | undefined): ThrownError {
  const { name, message, fields } = fieldsOf(value);
  return { name: textOf(name), message: textOf(message), fields: fieldsOf(fields) as ThrownError['fields'] };
}

const REFUSALS: readonly PeerRefusal[] = ['version', 'cluster', 'superseded', 'node', 'instance', 'address'];

/** An unknown reason is one that a newer release has: a matter of versions. */
function refusalOf(value: JsonValue | undefined): PeerRefusal {
  return REFUSALS.find((reason) => reason === value) ?? 'version';
}

/** Messages may hold what applications and other machines put there. */
function clean(message: string): string {
  return message.slice(0, MESSAGE_LENGTH_MAX).toWellFormed();
}
