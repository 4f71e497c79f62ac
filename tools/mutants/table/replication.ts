/** Bugs of replication and commit (§5.3, §5.4). */
import type { Mutant } from '../mutant.ts';

const APPEND = 'packages/consensus/src/core/handler/append-entries.ts';
const COMMIT = 'packages/consensus/src/core/role/commit.ts';

export const REPLICATION_MUTANTS: readonly Mutant[] = [
  {
    name: 'commit-of-earlier-term',
    bug: 'A leader commits an entry of an earlier term by counting replicas.',
    origin: '§5.4.2, figure 8',
    patches: [
      {
        file: COMMIT,
        search: 'index <= state.commitIndex || state.log.termAt(index) !== leader.term',
        replace: 'index <= state.commitIndex',
      },
    ],
  },
  {
    name: 'append-ack-before-persist',
    bug: 'A follower acknowledges entries before they are durable.',
    origin: 'figure 2: persistent state is updated before responding',
    patches: [
      {
        file: APPEND,
        search: 'out.sendWhenDurable(from, { ...responseTo(core, request), success: true, matchIndex }, replyId);',
        replace: 'out.send(from, { ...responseTo(core, request), success: true, matchIndex }, replyId);',
      },
    ],
  },
  {
    name: 'leader-counts-itself-before-persist',
    bug: 'A leader that writes in parallel with replication counts itself before its own write is durable.',
    origin: 'thesis §10.2.1',
    patches: [
      {
        file: COMMIT,
        search: 'id === state.nodeId ? state.durableIndex :',
        replace: 'id === state.nodeId ? state.log.lastIndex :',
      },
    ],
  },
  {
    name: 'ack-beyond-verified',
    bug: 'A follower acknowledges its whole log, including entries that the request did not verify.',
    origin: 'figure 2, rule 5 of AppendEntries: up to the last new entry',
    patches: [
      {
        file: APPEND,
        search: 'const matchIndex = last === undefined ? prevLogId.index : lastIndexOf(last);',
        replace: 'const matchIndex = state.log.lastIndex;',
      },
    ],
  },
  {
    name: 'truncation-without-conflict',
    bug: 'A follower truncates everything after the position of a request, even entries that do not conflict.',
    origin: "figure 2, rule 3 of AppendEntries; the Students' Guide to Raft warns about it",
    patches: [
      {
        file: APPEND,
        search: '!core.state.log.has(lastLogIdOf(entry))',
        replace: 'entry.count > 0',
      },
      { file: APPEND, search: 'log.has(entry.logId) || ', replace: '' },
    ],
  },
  {
    name: 'ack-within-batch',
    bug: 'A follower acknowledges only the first index of a batch, so the leader commits a part of it.',
    origin: 'an entry is committed whole',
    patches: [
      { file: APPEND, search: 'prevLogId.index : lastIndexOf(last);', replace: 'prevLogId.index : last.logId.index;' },
      { file: COMMIT, search: 'state.sizes.roundDown(upTo)', replace: 'upTo' },
    ],
  },
  {
    name: 'truncation-within-batch',
    bug: 'A follower that truncates a batch of several requests keeps the first of them in its log store.',
    origin: 'an entry is truncated whole',
    patches: [
      {
        file: 'packages/consensus/src/core/role/append.ts',
        search: 'state.sizes.truncateFrom(fromIndex);\n  out.truncate(fromIndex);',
        replace:
          'out.truncate(state.sizes.isWithinEntry(fromIndex + 1) ? fromIndex + 1 : fromIndex);\n  state.sizes.truncateFrom(fromIndex);',
      },
    ],
  },
  {
    name: 'commit-by-earlier-leader',
    bug: 'A follower adopts the commit index of a leader from an earlier term.',
    origin: '§5.1: a request from an earlier term is rejected',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/heartbeat.ts',
        search:
          'export function rejectHeartbeat(core: Core, from: NodeId, request: HeartbeatRequest, replyId: number): void {',
        replace:
          'export function rejectHeartbeat(core: Core, from: NodeId, request: HeartbeatRequest, replyId: number): void {\n' +
          '  commitTo(core, Math.min(request.commitIndex, core.state.log.lastIndex));',
      },
    ],
  },
  {
    name: 'log-time-by-one-clock',
    bug: 'Log time follows the clock of the leader alone, so a clock that is a year ahead expires everything.',
    origin: 'formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/core/role/log-time.ts',
        search: 'leader.time.aheadMs = isJump ? Math.min(acceptedMs, medianMs) : medianMs;',
        replace: 'leader.time.aheadMs = core.time.wallMs - core.time.nowMs;',
      },
    ],
    options: { nodes: 3, faults: ['clock'] },
  },
  {
    name: 'heartbeat-commit-beyond-match',
    bug: 'A heartbeat carries the full commit index of the leader, so a follower commits unverified entries.',
    origin: '§5.3; etcd/raft guards against it when sending heartbeats',
    patches: [
      {
        file: 'packages/consensus/src/core/leader/heartbeat-round.ts',
        search: 'return Math.min(core.state.commitIndex, progress.matchIndex);',
        replace: 'return Math.max(core.state.commitIndex, progress.matchIndex);',
      },
      // The leader and the follower each have a guard against this, so remove both.
      {
        file: 'packages/consensus/src/core/handler/heartbeat.ts',
        search: 'commitTo(core, Math.min(request.commitIndex, core.state.verifiedIndex));',
        replace: 'commitTo(core, Math.min(request.commitIndex, core.state.log.lastIndex));',
      },
    ],
  },
  {
    name: 'failed-write-ignored',
    bug: 'The log store treats a failed write as successful, and continues after the gap.',
    origin: 'the fsync errors that PostgreSQL ignored until 2018; hashicorp/raft-wal pull 32',
    patches: [
      {
        file: 'packages/consensus/src/adapters/storage/wal/segment-writer.ts',
        search: 'await segment.file.write(this.#offset, bytes);',
        replace: 'await segment.file.write(this.#offset, bytes).catch(() => undefined);',
      },
    ],
  },
];
