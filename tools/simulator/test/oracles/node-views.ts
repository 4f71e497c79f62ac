/** Builds fake node views for the oracle tests. */

import { encodeBatch, NO_TAG } from '../../../../packages/consensus/src/codec/batch.ts';
import { encodePlain } from '../../../../packages/consensus/src/codec/session-bytes.ts';
import { blankEntry, type Entry, membershipEntry, normalEntry } from '../../../../packages/consensus/src/core/entry.ts';
import {
  type LogIndex,
  logId,
  NO_LOG_ID,
  type NodeId,
  type Term,
} from '../../../../packages/consensus/src/core/ids.ts';
import {
  type Membership,
  NO_MEMBERSHIP,
  type StoredMembership,
} from '../../../../packages/consensus/src/core/membership/membership.ts';
import type { RoleName } from '../../../../packages/consensus/src/core/role/role.ts';
import type { KvRequest } from '../../../../test/support/kv.ts';
import { kvCodec } from '../../kv/kv-codec.ts';
import type { SettledCall, StartedCall } from '../../observation/client-call.ts';
import { LogImage } from '../../observation/log-image.ts';
import type { CoreView, NodeView, ProgressView } from '../../observation/node-view.ts';

export interface ViewInit {
  readonly id?: NodeId;
  readonly incarnation?: number;
  readonly diskNumber?: number;
  readonly role?: RoleName;
  readonly term?: Term;
  readonly votedFor?: NodeId | null;
  readonly commitIndex?: LogIndex;
  readonly appliedIndex?: LogIndex;
  readonly purgedIndex?: LogIndex;
  readonly snapshotIndex?: LogIndex;
  /** The terms of the entries, starting at index 1. */
  readonly terms?: readonly Term[];
  readonly committed?: StoredMembership;
  readonly effective?: StoredMembership;
  readonly disk?: LogImage;
  /** A leader's replication progress. */
  readonly progress?: ReadonlyMap<NodeId, ProgressView>;
  readonly log?: LogImage;
  readonly clock?: NodeView['clock'];
  readonly leaderId?: NodeId | null;
  readonly promiseLeftMs?: number;
}

export function viewOf(init: ViewInit = {}): NodeView {
  const { id = 1, incarnation = 1, diskNumber = 1, disk = new LogImage(), log = disk } = init;
  const { clock = { wallMs: 0, aheadMs: 0 }, promiseLeftMs = 0 } = init;
  const ofDisk = { diskNumber, tailLosses: 0, purgedIndex: disk.purged.index, disk };
  return { id, incarnation, ...ofDisk, core: coreOf(init), log, clock, promiseLeftMs };
}

function coreOf(init: ViewInit): CoreView {
  const { role = 'follower', term = 1, votedFor = null, commitIndex = 0, terms = [], purgedIndex = 0 } = init;
  const termAt = (index: LogIndex): Term | null => (index === 0 ? 0 : (terms[index - 1] ?? null));
  const committed = init.committed ?? NO_MEMBERSHIP;
  return {
    hardState: { term, votedFor },
    leaderId: init.leaderId ?? null,
    termLeaderId: null,
    role: init.progress === undefined ? { name: role } : { name: role, leader: { progress: init.progress } },
    commitIndex,
    applied: logId(0, init.appliedIndex ?? 0),
    durableIndex: terms.length,
    snapshot: logId(0, init.snapshotIndex ?? 0),
    log: { purged: logId(termAt(purgedIndex) ?? 0, purgedIndex), lastIndex: terms.length, termAt },
    membership: { committed, effective: init.effective ?? committed },
  };
}

/** A disk with this term, vote and log. */
export function diskOf(deps: {
  readonly term?: Term;
  readonly votedFor?: NodeId | null;
  readonly promiseMs?: number;
  readonly entries?: readonly Entry[];
}): LogImage {
  const hardState = {
    term: deps.term ?? 0,
    votedFor: deps.votedFor ?? null,
    promiseMs: deps.promiseMs ?? 0,
    lostUpTo: null,
  };
  return LogImage.of({ hardState, purged: NO_LOG_ID, entries: deps.entries ?? [] });
}

export function blank(term: Term, index: LogIndex): Entry {
  return blankEntry(logId(term, index), 0);
}

function request(callId: number, value: number = callId): KvRequest {
  return { callId, operation: 'set', key: 'r0', value, expected: null, padding: 0 };
}

/** A log entry with a client's write. */
export function written(term: Term, index: LogIndex, callId: number = index): Entry {
  return normalEntry(logId(term, index), 0, encodeBatch(NO_TAG, [encodePlain(kvCodec, request(callId))]));
}

/** The same write as the state machine receives it. */
export function given(term: Term, index: LogIndex, callId: number = index): Entry {
  return normalEntry(logId(term, index), 0, kvCodec.encodeRequest(request(callId)));
}

/** A membership with these voter sets, stored at `index`. */
export function membershipAt(term: Term, index: LogIndex, ...configs: readonly NodeId[][]): StoredMembership {
  return { logId: logId(term, index), membership: membershipOf(configs) };
}

export function membershipEntryOf(stored: StoredMembership): Entry {
  return membershipEntry(stored.logId, 0, stored.membership);
}

function membershipOf(configs: readonly NodeId[][]): Membership {
  const ids = [...new Set(configs.flat())];
  const nodes = new Map(ids.map((id) => [id, { addr: `n${id}:1`, instanceId: `store-${id}`, metadata: null }]));
  return { configs, nodes, retainRemoved: false };
}

export function writeCall(id: number): StartedCall {
  const input = { type: 'write', request: request(id) } as const;
  return { id, client: 1, node: 1, input, callMs: 0, callOrder: id };
}

export function readCall(id: number, level: 'linearizable' | 'lease' | 'stale' = 'linearizable'): StartedCall {
  const input = { type: 'read', key: 'r0', level, atLeast: 0 } as const;
  return { id, client: 1, node: 1, input, callMs: 0, callOrder: id };
}

export function settled(call: StartedCall, outcome: Partial<SettledCall>): SettledCall {
  return { ...call, returnMs: 1, returnOrder: 1000, outcome: 'ok', output: null, error: null, ...outcome };
}
