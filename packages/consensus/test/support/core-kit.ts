/**
 * Helpers for tests of the core: builders for options, initial states, entries and messages, and filters for effects.
 */
import { seededRandom } from '../../../../test/support/random.ts';
import type { Effect } from '../../src/core/effect.ts';
import { type Entry, normalEntry } from '../../src/core/entry.ts';
import type { HardState } from '../../src/core/hard-state.ts';
import { type LogId, type LogIndex, logId, NO_LOG_ID, type NodeId, type Term } from '../../src/core/ids.ts';
import type { Input, StepTime } from '../../src/core/input.ts';
import {
  type BasicNode,
  type Membership,
  type StoredMembership,
  voterIds,
} from '../../src/core/membership/membership.ts';
import type {
  AppendRequest,
  AppendResponse,
  HeartbeatRequest,
  HeartbeatResponse,
  Message,
  SnapshotMeta,
  VoteRequest,
  VoteResponse,
} from '../../src/core/message.ts';
import type { CoreOptions } from '../../src/core/options.ts';
import type { RoleName } from '../../src/core/role/role.ts';
import type { InitialState } from '../../src/core/state.ts';
import { OpenCore } from './open-core.ts';

export const ELECTION_MIN_MS = 1000;
export const ELECTION_MAX_MS = 2000;
export const HEARTBEAT_MS = 100;

/** The wall clock is far from the monotonic clock, so that tests fail if the core confuses them. */
const WALL_OFFSET_MS = 1_000_000;

/** Options with generous limits and check-quorum. The random election timeout depends only on the node ID. */
export function coreOptions(overrides: Partial<CoreOptions> = {}): CoreOptions {
  const nodeId = overrides.nodeId ?? 1;
  return {
    nodeId,
    electionTimeoutMinMs: ELECTION_MIN_MS,
    electionTimeoutMaxMs: ELECTION_MAX_MS,
    heartbeatIntervalMs: HEARTBEAT_MS,
    checkQuorum: true,
    maxPayloadEntries: 300,
    maxPayloadBytes: 1_000_000,
    maxInflightAppends: 16,
    maxInflightBytes: 16_000_000,
    deferredAppendIntervalMs: 0,
    maxUncommittedBytes: 64_000_000,
    maxInSnapshotLogToKeep: 0,
    snapshotLogBytesSinceLast: 0,
    maxPendingReads: 1000,
    leaseReads: false,
    instanceId: `store-${nodeId}`,
    clockDriftBound: 0.1,
    enableTick: true,
    enableHeartbeat: true,
    enableElect: true,
    random: seededRandom(nodeId),
    ...overrides,
  };
}

export function at(nowMs: number): StepTime {
  return { nowMs, wallMs: WALL_OFFSET_MS + nowMs };
}

export function basicNode(id: NodeId): BasicNode {
  return { addr: `node-${id}:9000`, instanceId: `store-${id}`, metadata: null };
}

export function nodesOf(ids: readonly NodeId[]): Map<NodeId, BasicNode> {
  return new Map(ids.map((id) => [id, basicNode(id)]));
}

/** `voters`: one voter set, or two for a joint config. */
export function membershipOf(
  voters: readonly NodeId[] | readonly (readonly NodeId[])[],
  learners: readonly NodeId[] = [],
): Membership {
  const configs = asConfigs(voters);
  return {
    configs,
    nodes: nodesOf([...new Set([...configs.flat(), ...learners])].sort((a, b) => a - b)),
    retainRemoved: false,
  };
}

function asConfigs(voters: readonly NodeId[] | readonly (readonly NodeId[])[]): (readonly NodeId[])[] {
  const sets: (readonly NodeId[])[] = [];
  const single: NodeId[] = [];
  for (const item of voters) {
    if (typeof item === 'number') {
      single.push(item);
    } else {
      sets.push(item);
    }
  }
  return sets.length > 0 || single.length === 0 ? sets : [single];
}

/** Creates an entry whose default payload is its LogId: `entryOf(2, 5)` contains "2:5". */
export function entryOf(term: Term, index: LogIndex, text = `${term}:${index}`): Entry {
  return normalEntry(logId(term, index), WALL_OFFSET_MS, bytesOf(text));
}

/** Creates entries with these terms, starting at `fromIndex`. */
export function entriesOf(terms: readonly Term[], fromIndex: LogIndex = 1): Entry[] {
  return terms.map((term, offset) => entryOf(term, fromIndex + offset));
}

export function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

export function textOf(payload: Uint8Array): string {
  return new TextDecoder().decode(payload);
}

/** A shorthand for the contents of a store. All fields are optional; the default is a new node. */
export interface InitialStateInit {
  readonly voters?: readonly NodeId[] | readonly (readonly NodeId[])[];
  readonly learners?: readonly NodeId[];
  /** Instead of `voters` and `learners`, when the position of the membership matters. */
  readonly membership?: StoredMembership;
  readonly logMemberships?: readonly StoredMembership[];
  /** The term of each entry after `purged`. */
  readonly logTerms?: readonly Term[];
  readonly purged?: LogId;
  /** Default: the term of the last entry, no vote, and the usual promise in any term above 0. */
  readonly hardState?: Pick<HardState, 'term' | 'votedFor'> & Partial<HardState>;
  readonly committed?: LogIndex;
  /** Default: the committed index. */
  readonly applied?: LogIndex;
  /** Default: the purged index. */
  readonly snapshot?: LogIndex;
  readonly lastTimeMs?: number;
}

export function initialState(init: InitialStateInit = {}): InitialState {
  const purged = init.purged ?? NO_LOG_ID;
  const terms = init.logTerms ?? [];
  const idAt = (index: LogIndex): LogId =>
    index <= purged.index ? purged : logId(terms[index - purged.index - 1] ?? purged.term, index);
  const last = idAt(purged.index + terms.length);
  const committed = idAt(init.committed ?? purged.index);
  const term = init.hardState?.term ?? last.term;
  return {
    hardState: { promiseMs: term === 0 ? 0 : ELECTION_MIN_MS, term, votedFor: null, lostUpTo: null, ...init.hardState },
    boundaries: boundariesOf(terms, purged),
    purged,
    last,
    committed,
    applied: init.applied === undefined ? committed : idAt(init.applied),
    snapshot: init.snapshot === undefined ? purged : idAt(init.snapshot),
    membership: init.membership ?? {
      logId: NO_LOG_ID,
      membership: membershipOf(init.voters ?? [], init.learners),
    },
    logMemberships: init.logMemberships ?? [],
    lastTimeMs: init.lastTimeMs ?? 0,
  };
}

/** The first LogId of every run of equal terms. */
export function boundariesOf(terms: readonly Term[], purged: LogId = NO_LOG_ID): LogId[] {
  return terms.flatMap((term, offset) =>
    offset === 0 || terms[offset - 1] !== term ? [logId(term, purged.index + 1 + offset)] : [],
  );
}

/** A core at time 0 with the given store; `options` as for `coreOptions`. */
export function makeCore(init: InitialStateInit = {}, options: Partial<CoreOptions> = {}): OpenCore {
  return new OpenCore(coreOptions(options), initialState(init), at(0));
}

/** Returns the responses with which all other voters grant the pre-vote for the core's next term. */
export function preVoteGrants({ state }: OpenCore): Input[] {
  const term = state.hardState.term + 1;
  const message = { type: 'pre-vote-response', term, granted: true, lastLogId: NO_LOG_ID, lostUpTo: null } as const;
  const others = voterIds(state.membership.effective.membership).filter((id) => id !== state.nodeId);
  return others.map((from) => ({ type: 'message', from, message, replyId: 0 }));
}

/** Starts a pre-vote with the input, and wins it. Returns the effects of the election that follows. */
export function startElection(core: OpenCore, input: Input = { type: 'elect' }, time: StepTime = at(0)): Effect[] {
  const grants = preVoteGrants(core);
  core.step(input, time);
  return core.stepAll(grants, time);
}

/** Returns the role of a core. It is a function so that TypeScript does not narrow the role across steps. */
export function roleOf(core: OpenCore): RoleName {
  return core.state.role.name;
}

/** All effects of one type, in order. */
export function effectsOf<Type extends Effect['type']>(
  effects: readonly Effect[],
  type: Type,
): Extract<Effect, { type: Type }>[] {
  return effects.filter((effect): effect is Extract<Effect, { type: Type }> => effect.type === type);
}

/** Returns the only effect of this type. Throws unless there is exactly one. */
export function onlyEffect<Type extends Effect['type']>(
  effects: readonly Effect[],
  type: Type,
): Extract<Effect, { type: Type }> {
  const [found, another] = effectsOf(effects, type);
  if (found === undefined || another !== undefined) {
    throw new Error(`expected one effect ${type} in: ${effects.map((effect) => effect.type).join(', ')}`);
  }
  return found;
}

/** Returns the messages that are sent immediately. See also `heldMessages`. */
export function sentMessages(effects: readonly Effect[]): { to: NodeId; message: Message }[] {
  return effectsOf(effects, 'send').map(({ to, message }) => ({ to, message: atStart(message) }));
}

/** Returns the messages that are sent once the write is durable. */
export function heldMessages(effects: readonly Effect[]): { to: NodeId; message: Message }[] {
  return effects.flatMap((effect) =>
    effect.type === 'persist' || effect.type === 'install-snapshot'
      ? effect.afterDurable.map(({ to, message }) => ({ to, message: atStart(message) }))
      : [],
  );
}

/** Uses the wall clock of time 0, because few tests depend on it. */
function atStart(message: Message): Message {
  const clocks = {
    ...('clockMs' in message && { clockMs: WALL_OFFSET_MS }),
    ...('clusterClockMs' in message && { clusterClockMs: 0 }),
  };
  return { ...message, ...clocks };
}

export function voteRequest(term: Term, lastLogId: LogId, transfer = false): VoteRequest {
  return { type: 'vote-request', term, lastLogId, transfer };
}

export function voteResponse(term: Term, granted: boolean, lastLogId: LogId = NO_LOG_ID): VoteResponse {
  return {
    type: 'vote-response',
    term,
    granted,
    lastLogId,
    clockMs: WALL_OFFSET_MS,
    lostUpTo: null,
    clusterClockMs: 0,
  };
}

export function appendRequest(term: Term, request: Partial<Omit<AppendRequest, 'type' | 'term'>> = {}): AppendRequest {
  return {
    type: 'append-request',
    term,
    epoch: 1,
    round: 1,
    prevLogId: NO_LOG_ID,
    entries: [],
    commitIndex: 0,
    ...request,
  };
}

export function appendResponse(
  term: Term,
  response: Partial<Omit<AppendResponse, 'type' | 'term'>> = {},
): AppendResponse {
  return {
    type: 'append-response',
    term,
    epoch: 1,
    round: 1,
    prevIndex: 0,
    success: true,
    matchIndex: 0,
    conflictHint: null,
    lastIndex: response.matchIndex ?? 0,
    promiseMs: ELECTION_MIN_MS,
    ...response,
  };
}

export function heartbeatRequest(
  term: Term,
  request: Partial<Omit<HeartbeatRequest, 'type' | 'term'>> = {},
): HeartbeatRequest {
  return {
    type: 'heartbeat-request',
    term,
    epoch: 1,
    round: 1,
    commitIndex: 0,
    leaderCommitIndex: 0,
    acknowledged: { term: 0, index: 0 },
    recovery: null,
    clusterClockMs: 0,
    ...request,
  };
}

export function heartbeatResponse(
  term: Term,
  response: Partial<Omit<HeartbeatResponse, 'type' | 'term'>> = {},
): HeartbeatResponse {
  return {
    type: 'heartbeat-response',
    term,
    epoch: 1,
    round: 1,
    verifiedIndex: 0,
    promiseMs: ELECTION_MIN_MS,
    clockMs: WALL_OFFSET_MS,
    recoveryId: 0,
    ...response,
  };
}

export function snapshotMeta(
  lastLogId: LogId,
  voters: readonly NodeId[],
  learners: readonly NodeId[] = [],
): SnapshotMeta {
  return {
    id: `snapshot-${lastLogId.term}-${lastLogId.index}`,
    lastLogId,
    lastTimeMs: WALL_OFFSET_MS,
    membership: { logId: NO_LOG_ID, membership: membershipOf(voters, learners) },
  };
}

/** Returns a `propose` input for one entry with `count` requests. */
export function proposal(text: string, count = 1): Input {
  return { type: 'propose', payload: bytesOf(text), count };
}
