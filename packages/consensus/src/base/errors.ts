/** All errors of the library. Match on `code`; messages may change. */
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { BasicNode, JsonValue } from '../core/membership/membership.ts';
import type { MembershipRejection } from '../core/rejection.ts';
import { ERROR_CODES, type ErrorCode, type Retry } from './error-codes.ts';

const BRAND: unique symbol = Symbol.for('zlayer-consensus.ConsensusError') as never;

/** The base class of all errors. `ConsensusError.is(e)` also recognises those of another copy of this package. */
export class ConsensusError extends Error {
  readonly code: ErrorCode;
  readonly retry: Retry;

  constructor(code: ErrorCode, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.name = new.target.name;
    this.code = code;
    this.retry = ERROR_CODES[code];
    Object.defineProperty(this, BRAND, { value: true });
  }

  /** Includes the message, which JSON would otherwise omit. */
  toJSON(): object {
    return { ...this, message: this.message };
  }

  /** Is this an error of this library, or of another copy of it? */
  static is(error: unknown): error is ConsensusError {
    return typeof error === 'object' && error !== null && BRAND in error;
  }
}

/** A field that is wrong, and the rule that it breaks. */
export interface ConfigProblem {
  readonly field: string;
  /** Omitted for secrets. */
  readonly value?: unknown;
  readonly rule: string;
}

/** Formats a wrong value. Strings are marked, since one from the environment can look like a number. */
export function describeValue(value: unknown): string {
  if (typeof value === 'string') {
    return `${JSON.stringify(value)} (a string)`;
  }
  if (typeof value === 'function') {
    return /^async\b/.test(String(value)) ? 'an async function' : 'a function';
  }
  if (typeof value === 'object' && value !== null) {
    return Array.isArray(value) ? 'an array' : 'an object';
  }
  return typeof value === 'bigint' ? `${value}n` : String(value);
}

/** The configuration is invalid; lists every problem. */
export class ConfigError extends ConsensusError {
  readonly problems: readonly ConfigProblem[];

  constructor(problems: readonly ConfigProblem[]) {
    const lines = problems.map((p) => `${p.field}${'value' in p ? ` = ${describeValue(p.value)}` : ''}: ${p.rule}`);
    super('CONFIG', `invalid configuration: ${lines.join('; ')}`);
    this.problems = problems;
  }
}

/** This node belongs to no cluster: it has no data, and nobody to ask. Nothing was done. */
export class NoClusterError extends ConsensusError {
  readonly nodeId: NodeId;

  constructor(nodeId: NodeId) {
    const advice = 'form one, or add this node on the leader of yours with addVoter, and call again after that';
    super('NO_CLUSTER', `node ${nodeId} belongs to no cluster: ${advice}`);
    this.nodeId = nodeId;
  }
}

/** The leader's address. */
export type LeaderNode = Pick<BasicNode, 'addr'>;

/** This node does not lead; nothing was done. Ask `leaderId`, or wait for a leader when it is `null`. */
export class NotLeaderError extends ConsensusError {
  readonly nodeId: NodeId;
  readonly leaderId: NodeId | null;
  readonly leaderNode: LeaderNode | null;

  constructor(nodeId: NodeId, leaderId: NodeId | null, leaderNode: LeaderNode | null, whyNone?: string) {
    const hint =
      leaderId === null
        ? (whyNone ?? 'no leader is known; retry after an election')
        : `the leader is node ${leaderId}${leaderNode === null ? '' : ` at ${leaderNode.addr}`}`;
    super('NOT_LEADER', `node ${nodeId} is not the leader: ${hint}`);
    this.nodeId = nodeId;
    this.leaderId = leaderId;
    this.leaderNode = leaderNode;
  }
}

/** A limit is reached; nothing was done. Retry after a pause. It has no stack, which would be costly under load. */
export class BusyError extends ConsensusError {
  /**
   * The limit that was reached. A value in camel case is the name of the setting that raises it. The others are fixed
   * (docs/reference/limits.md):
   * - `'requests'`: writes that are waiting for a response;
   * - `'pending-entries'`, `'delayed-entries'`: entries that are not yet both applied and durable on the node;
   * - `'changes'`: pending membership changes and leadership transfers;
   * - `'waits'`: calls that are waiting for a leader or another condition;
   * - `'session'`, `'sessions'`: unacknowledged requests of one client session, and client sessions in the cluster;
   * - `'snapshot-chunks'`: received snapshot data that has not been written yet;
   * - `'watches'`, `'transactions'`: watches of a coordination client, and queued SQLite transactions;
   * - `'transfer'`: leadership is being transferred;
   * - `'version'`: a new cluster has not agreed on a request version yet.
   */
  readonly limit:
    | 'maxQueueDelayMs'
    | 'maxUncommittedBytes'
    | 'maxPendingReads'
    | 'maxQueueBytes'
    | 'maxPendingRequests'
    | 'maxStreams'
    | 'requests'
    | 'pending-entries'
    | 'delayed-entries'
    | 'changes'
    | 'waits'
    | 'session'
    | 'sessions'
    | 'snapshot-chunks'
    | 'watches'
    | 'transactions'
    | 'transfer'
    | 'version';
  /** Estimated ms until there is room again; `null` if unknown. */
  readonly retryAfterMs: number | null;

  constructor(limit: BusyError['limit'], message: string, retryAfterMs: number | null = null) {
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 0;
    super('BUSY', message);
    Error.stackTraceLimit = stackTraceLimit;
    this.limit = limit;
    this.retryAfterMs = retryAfterMs === null ? null : Math.max(1, Math.ceil(retryAfterMs));
  }
}

/** `nodes` have less than `minFreeBytes` free, and the rest are not a majority. Nothing was done; reads still work. */
export class NoSpaceError extends ConsensusError {
  readonly nodes: readonly NodeId[];
  readonly minFreeBytes: number;

  constructor(nodes: readonly NodeId[], minFreeBytes: number) {
    const cause = `less than ${minFreeBytes} bytes are free on the disks of nodes ${nodes.join(', ')}`;
    super('NO_SPACE', `no writes are taken, as ${cause}: make room there, or replace them; then writes go on`);
    this.nodes = nodes;
    this.minFreeBytes = minFreeBytes;
  }
}

/** A request that is too large was not proposed; a read whose answer is too large changed nothing. */
export class PayloadTooLargeError extends ConsensusError {
  readonly sizeBytes: number;
  readonly limitBytes: number;

  /** `limit` names the setting. */
  constructor(sizeBytes: number, limitBytes: number, limit = 'maxRequestBytes', isAnswer = false) {
    const [what, cure] = isAnswer
      ? ['answer', 'ask for less at a time, or raise that limit']
      : ['request', 'split it, or store the data elsewhere and propose a reference'];
    super(
      'PAYLOAD_TOO_LARGE',
      `the encoded ${what} has ${sizeBytes} bytes, more than ${limit} (${limitBytes}); ${cure}`,
    );
    this.sizeBytes = sizeBytes;
    this.limitBytes = limitBytes;
  }
}

/** A value could not be turned into bytes, or bytes into a value. */
export class SerializationError extends ConsensusError {
  constructor(message: string, cause?: unknown) {
    super('SERIALIZATION', message, cause);
  }
}

/** What the application threw, as data: an error's class and stack belong to the node where it was thrown. */
export interface ThrownError {
  readonly name: string;
  readonly message: string;
  /** The error's own properties, such as `code`, if they are valid JSON. */
  readonly fields: { readonly [name: string]: JsonValue };
}

/** The `validate` of the state machine refused the request; nothing was appended. */
export class InvalidRequestError extends ConsensusError {
  readonly thrown: ThrownError;

  constructor(thrown: ThrownError) {
    super('INVALID_REQUEST', `the request is not valid, and was not appended: ${thrown.name}: ${thrown.message}`);
    this.thrown = thrown;
  }
}

/** `apply` threw for this request, in the same way on every node. Other requests are unaffected. */
export class ApplyFailedError extends ConsensusError {
  /** The request's position in the log. */
  readonly logId: LogId;
  /** `true`: the request left no trace in the state. `false`: changes made before the throw remain. */
  readonly isUndone: boolean;
  readonly thrown: ThrownError;

  constructor(logId: LogId, isUndone: boolean, thrown: ThrownError) {
    const outcome = isUndone
      ? 'and nothing of it was applied'
      : 'and the state may be half changed, on every node alike, because this state machine can take nothing back';
    const { term, index } = logId;
    super('APPLY_FAILED', `apply threw for entry ${term}:${index}, ${outcome}: ${thrown.name}: ${thrown.message}`);
    this.logId = logId;
    this.isUndone = isUndone;
    this.thrown = thrown;
  }
}

/** The deadline passed before anything was appended or while only waiting: nothing was changed. */
export class TimeoutError extends ConsensusError {
  readonly timeoutMs: number;

  /** `outcome` says what was done, if the action stopped safely partway. */
  constructor(action: string, timeoutMs: number, outcome: string = 'nothing was changed') {
    super('TIMEOUT', `${action} did not finish within ${timeoutMs} ms; ${outcome}`);
    this.timeoutMs = timeoutMs;
  }
}

/** Too few voters confirmed the leadership; the read was not served. */
export class QuorumNotEnoughError extends ConsensusError {
  readonly voters: readonly NodeId[];
  readonly confirmed: readonly NodeId[];

  constructor(voters: readonly NodeId[], confirmed: readonly NodeId[]) {
    const outcome = `only ${confirmed.join(', ')} confirmed the leader in time`;
    super('QUORUM_NOT_ENOUGH', `of the voters ${voters.join(', ')} ${outcome}`);
    this.voters = voters;
    this.confirmed = confirmed;
  }
}

/** The lease ran out (or lease reads are off); read with `linearizable` consistency instead. */
export class LeaseExpiredError extends ConsensusError {
  constructor(message: string) {
    super('LEASE_EXPIRED', message);
  }
}

/**
 * This attempt was not applied: its client session expired or had abandoned it. A `Session` registers again by itself;
 * if an earlier attempt may have been applied, it fails with `INDETERMINATE`, with this as the cause.
 */
export class SessionExpiredError extends ConsensusError {
  constructor(message: string) {
    super('SESSION_EXPIRED', message);
  }
}

/** The entry was purged: the log now begins at `oldestIndex`. */
export class CompactedError extends ConsensusError {
  readonly oldestIndex: LogIndex;

  constructor(fromIndex: LogIndex, oldestIndex: LogIndex) {
    const cure = 'read the state, and go on behind that; to keep more of the log, raise maxInSnapshotLogToKeep';
    super('COMPACTED', `entry ${fromIndex} is gone: the log of this node begins with ${oldestIndex}; ${cure}`);
    this.oldestIndex = oldestIndex;
  }
}

/**
 * The outcome is unknown: the request may be in the log, but the call ended before that was settled, for example at its
 * deadline. It may be applied later. Retry only what is idempotent.
 */
export class IndeterminateError extends ConsensusError {
  /** The request's position in the log, if known. */
  readonly logId: LogId | null;
  /** The current leader, if known. */
  readonly leaderId: NodeId | null;
  readonly leaderNode: LeaderNode | null;
  /** `true`: it was applied, and only its response is missing. `false`: unknown. */
  readonly isApplied: boolean;

  constructor(
    reason: string,
    details: {
      logId?: LogId | null;
      leaderId?: NodeId | null;
      leaderNode?: LeaderNode | null;
      isApplied?: boolean;
      cause?: unknown;
    } = {},
  ) {
    super('INDETERMINATE', `the outcome is unknown: ${reason}`, details.cause);
    this.isApplied = details.isApplied ?? false;
    this.logId = details.logId ?? null;
    this.leaderId = details.leaderId ?? null;
    this.leaderNode = details.leaderNode ?? null;
  }
}

/** The membership change is not possible; nothing was appended. */
export class MembershipError extends ConsensusError {
  readonly refusal: MembershipRejection | null;

  constructor(message: string, refusal: MembershipRejection | null = null, cause?: unknown) {
    super('MEMBERSHIP', message, cause);
    this.refusal = refusal;
  }
}

/** Another membership change is not committed yet; nothing was appended. Retry after it. */
export class ChangeInProgressError extends ConsensusError {
  readonly committed: LogId;
  readonly pending: LogId;

  constructor(committed: LogId, pending: LogId) {
    super(
      'CHANGE_IN_PROGRESS',
      `another membership change is in progress (committed ${committed.term}:${committed.index}, pending ${pending.term}:${pending.index}); retry when it is committed`,
    );
    this.committed = committed;
    this.pending = pending;
  }
}

/** The node is part of a cluster already. Safe to ignore when that is what was wanted. */
export class AlreadyInitializedError extends ConsensusError {
  readonly lastLogId: LogId;

  constructor(nodeId: NodeId, lastLogId: LogId, term: number) {
    super(
      'ALREADY_INITIALIZED',
      `node ${nodeId} is initialized already (last log ${lastLogId.term}:${lastLogId.index}, term ${term}); use bootstrapIfNeeded to ignore this`,
    );
    this.lastLogId = lastLogId;
  }
}

/** Leadership was not handed over; the old leader goes on. */
export class TransferError extends ConsensusError {
  constructor(message: string) {
    super('TRANSFER', message);
  }
}

/** The peer could not be reached; nothing was delivered. */
export class UnreachableError extends ConsensusError {
  readonly addr: string;

  constructor(addr: string, reason: string, cause?: unknown) {
    super('UNREACHABLE', `cannot reach ${addr}: ${reason}`, cause);
    this.addr = addr;
  }
}

/** What did not match: the protocol version, the cluster, the node, its store or its address. */
export type PeerRefusedReason = 'version' | 'cluster' | 'superseded' | 'node' | 'instance' | 'address';

/** Sender and receiver do not belong together. Not retried until the configuration changes. */
export class PeerRefusedError extends ConsensusError {
  readonly reason: PeerRefusedReason;

  constructor(reason: PeerRefusedReason, message: string) {
    super('PEER_REFUSED', message);
    this.reason = reason;
  }
}

/** The credential is missing or wrong. */
export class UnauthenticatedError extends ConsensusError {
  constructor(message: string) {
    super('UNAUTHENTICATED', message);
  }
}

/** A peer sent an invalid message. */
export class ProtocolError extends ConsensusError {
  constructor(message: string, cause?: unknown) {
    super('PROTOCOL', message, cause);
  }
}

/** A store failed. The node stops. */
export class StorageError extends ConsensusError {
  constructor(message: string, cause?: unknown) {
    super('STORAGE', message, cause);
  }
}

/** Stored data is damaged or missing. Nothing is replaced by a default. */
export class CorruptionError extends ConsensusError {
  constructor(message: string, cause?: unknown) {
    super('CORRUPTION', message, cause);
  }
}

/** The store belongs to another node or cluster, or is empty where it must not be. */
export class IdentityError extends ConsensusError {
  /** `'data-lost'`: the cluster knows this node with another store. `'cluster-name'`: `clusterName` differs. */
  readonly reason: 'data-lost' | 'cluster-name' | null;

  constructor(message: string, reason: IdentityError['reason'] = null) {
    super('IDENTITY', message);
    this.reason = reason;
  }
}

/** A snapshot could not be built, sent or installed; the node goes on. */
export class SnapshotError extends ConsensusError {
  constructor(message: string, cause?: unknown) {
    super('SNAPSHOT', message, cause);
  }
}

/** The node stopped for good: `cause` says why. Restart the process after the cause is removed. */
export class FatalError extends ConsensusError {
  readonly nodeId: NodeId;

  constructor(nodeId: NodeId, reason: string, cause?: unknown) {
    super('FATAL', `node ${nodeId} stopped for good: ${reason}`, cause);
    this.nodeId = nodeId;
  }
}

/** The node was shut down. */
export class StoppedError extends ConsensusError {
  readonly nodeId: NodeId;

  constructor(nodeId: NodeId) {
    super('STOPPED', `node ${nodeId} is shut down`);
    this.nodeId = nodeId;
  }
}
