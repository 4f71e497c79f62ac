/** Generators of arbitrary values for every binary format, covering all fields and all integer sizes. */

import { fc } from '../../../../test/support/fast-check.ts';
import type {
  Envelope,
  HandshakeResponse,
  LocalIdentity,
  PeerRequest,
  PeerResponse,
  RemoteFailure,
} from '../../src/base/ports/network.ts';
import type { SnapshotHeader, StoredSnapshot } from '../../src/base/ports/snapshot-store.ts';
import { blankEntry, type Entry, MAX_ENTRY_COUNT, membershipEntry, normalEntry } from '../../src/core/entry.ts';
import { COUNTER_MAX, type LogId, type NodeId } from '../../src/core/ids.ts';
import type { BasicNode, JsonValue, Membership, StoredMembership } from '../../src/core/membership/membership.ts';
import type { AppendRequest, Message, SnapshotMeta } from '../../src/core/message.ts';

/** Generates objects with the normal prototype. */
function record<T>(fields: { [K in keyof T]: fc.Arbitrary<T[K]> }): fc.Arbitrary<T> {
  return fc.record(fields, { noNullPrototype: true }) as fc.Arbitrary<T>;
}

/** From 0 to `COUNTER_MAX`, biased towards the limits and the boundary between the two halves of a u64. */
const counters: fc.Arbitrary<number> = fc.oneof(
  fc.maxSafeNat().map((n) => n % (COUNTER_MAX + 1)),
  fc.nat(1000),
  fc.constantFrom(0, 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 32 + 1, COUNTER_MAX - 1, COUNTER_MAX),
);
const nodeIds: fc.Arbitrary<NodeId> = counters.map((n) => Math.max(n, 1));
const logIds: fc.Arbitrary<LogId> = record({ term: counters, index: counters });
const texts: fc.Arbitrary<string> = fc.string({ unit: 'binary' }).filter((text) => text.isWellFormed());
const payloads: fc.Arbitrary<Uint8Array> = fc.uint8Array({ maxLength: 300 });
const optionalTexts = fc.option(texts);

/** Excludes -0, which JSON cannot represent. */
const jsonValues: fc.Arbitrary<JsonValue> = fc.jsonValue().map((value): JsonValue => JSON.parse(JSON.stringify(value)));

const nodes: fc.Arbitrary<BasicNode> = record({
  addr: texts,
  instanceId: texts,
  metadata: fc.option(jsonValues),
});

const ascendingIds = fc.uniqueArray(nodeIds, { maxLength: 9 }).map((ids) => ids.sort((a, b) => a - b));

/** In canonical order, as `decodeMembership` returns them. */
export const memberships: fc.Arbitrary<Membership> = fc
  .record({
    configs: fc.array(ascendingIds, { maxLength: 2 }),
    members: fc.uniqueArray(fc.tuple(nodeIds, nodes), { maxLength: 9, selector: ([id]) => id }),
    retainRemoved: fc.boolean(),
  })
  .map(({ configs, members, retainRemoved }) => ({
    configs,
    nodes: new Map(members.sort(([a], [b]) => a - b)),
    retainRemoved,
  }));

const storedMemberships: fc.Arbitrary<StoredMembership> = record({ logId: logIds, membership: memberships });

export const entries: fc.Arbitrary<Entry> = fc
  .record({ logId: record({ term: counters, index: nodeIds }), timeMs: counters })
  .chain(({ logId, timeMs }) =>
    fc.oneof(
      fc
        .tuple(payloads, fc.constantFrom(1, 1, 2, 256, 257, MAX_ENTRY_COUNT))
        .map(([payload, count]) =>
          normalEntry(logId, timeMs, payload, Math.min(count, Number.MAX_SAFE_INTEGER - logId.index + 1)),
        ),
      fc.constant(blankEntry(logId, timeMs)),
      memberships.map((membership) => membershipEntry(logId, timeMs, membership)),
    ),
  );

/** Consecutive entries whose terms never decrease. */
function succession(prevLogId: LogId, made: readonly { entry: Entry; newTerm: boolean }[]): Entry[] {
  let { term, index } = prevLogId;
  return made.map(({ entry, newTerm }) => {
    term += newTerm ? 1 : 0;
    index += entry.count;
    return { ...entry, logId: { term, index: index + 1 - entry.count } };
  });
}

/** Small enough that more entries and terms can follow. */
const beforeTheEnd = counters.map((n) => Math.min(n, COUNTER_MAX - 20 * MAX_ENTRY_COUNT));

const appendRequests: fc.Arbitrary<AppendRequest> = fc
  .record({
    epoch: counters,
    round: counters,
    commitIndex: counters,
    prevLogId: record({ term: beforeTheEnd, index: beforeTheEnd }),
    made: fc.array(record({ entry: entries, newTerm: fc.boolean() }), { maxLength: 10 }),
    ahead: fc.nat(10),
  })
  .map(({ prevLogId, made, ahead, ...fields }) => {
    const followers = succession(prevLogId, made);
    const term = (followers.at(-1)?.logId.term ?? prevLogId.term) + ahead;
    return { type: 'append-request', term, prevLogId, entries: followers, ...fields };
  });

const vote = { term: counters, lastLogId: logIds };
const ballot = { ...vote, granted: fc.boolean(), lostUpTo: fc.option(logIds) };
const stream = { term: counters, epoch: counters, round: counters };
const type = <const T extends string>(name: T): fc.Arbitrary<T> => fc.constant(name);

export const messages: fc.Arbitrary<Message> = fc.oneof(
  record({ type: type('pre-vote-request'), ...vote }),
  record({ type: type('pre-vote-response'), ...ballot }),
  record({ type: type('vote-request'), ...vote, transfer: fc.boolean() }),
  record({ type: type('vote-response'), ...ballot, clockMs: counters, clusterClockMs: counters }),
  appendRequests,
  record({
    type: type('append-response'),
    ...stream,
    prevIndex: counters,
    success: fc.boolean(),
    matchIndex: counters,
    conflictHint: fc.option(logIds),
    lastIndex: counters,
    promiseMs: counters,
  }),
  record({
    type: type('heartbeat-request'),
    ...stream,
    commitIndex: counters,
    leaderCommitIndex: counters,
    acknowledged: logIds,
    recovery: fc.option(record({ id: counters, upTo: logIds })),
    clusterClockMs: counters,
  }),
  record({
    type: type('heartbeat-response'),
    ...stream,
    verifiedIndex: counters,
    promiseMs: counters,
    clockMs: counters,
    recoveryId: counters,
  }),
  record({ type: type('timeout-now'), term: counters }),
  record({ type: type('hibernate'), term: counters, last: logIds }),
  record({ type: type('snapshot-response'), term: counters, epoch: counters, matchIndex: counters }),
);

const snapshotMetas: fc.Arbitrary<SnapshotMeta> = record({
  id: texts,
  lastLogId: logIds,
  lastTimeMs: counters,
  membership: storedMemberships,
});

export const storedSnapshots: fc.Arbitrary<StoredSnapshot> = record({
  meta: snapshotMetas,
  sizeBytes: counters,
  checksum: fc.nat(0xffff_ffff),
  codecId: texts,
});

export const snapshotHeaders: fc.Arbitrary<SnapshotHeader> = record({
  purpose: fc.constantFrom('install' as const, 'repair' as const),
  offer: record({ term: counters, epoch: counters, meta: snapshotMetas }),
  snapshot: storedSnapshots,
});

export const envelopes: fc.Arbitrary<Envelope> = record({
  protocolMin: fc.nat(0xffff),
  protocolMax: fc.nat(0xffff),
  clusterId: optionalTexts,
  from: nodeIds,
  fromInstanceId: texts,
  to: nodeIds,
  toInstanceId: texts,
});

export const localIdentities: fc.Arbitrary<LocalIdentity> = record({
  nodeId: nodeIds,
  instanceId: texts,
  clusterId: optionalTexts,
  clusterName: texts,
  startId: texts,
});

export const introductions: fc.Arbitrary<HandshakeResponse> = record({
  nodeId: nodeIds,
  instanceId: texts,
  clusterId: optionalTexts,
  clusterName: texts,
  startId: texts,
  members: fc.uniqueArray(fc.tuple(nodeIds, texts), { selector: ([id]) => id }).map((pairs) => new Map(pairs)),
  addresses: fc.array(texts),
  bootstrapInfo: fc.option(record({ peers: fc.array(texts), unreached: fc.array(texts), metadata: jsonValues })),
  versions: record({ min: fc.nat(), max: fc.nat() }),
});

const durations = fc.double({ min: 0, noNaN: true, noDefaultInfinity: true }).map((ms) => ms + 0);

export const peerRequests: fc.Arbitrary<PeerRequest> = record({
  method: texts,
  timeoutMs: durations,
  isUrgent: fc.boolean(),
  body: payloads,
});

export const remoteFailures: fc.Arbitrary<RemoteFailure> = record({ code: texts, message: texts, details: jsonValues });

export const peerResponses: fc.Arbitrary<PeerResponse> = fc.oneof(
  record({ type: type('ok'), body: payloads }),
  record({ type: type('failed'), error: remoteFailures }),
);
