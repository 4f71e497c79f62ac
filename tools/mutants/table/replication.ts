/** Bugs of replication and commit (§5.3, §5.4). */
import type { Mutant } from '../mutant.ts';

const APPEND = 'packages/consensus/src/core/handler/append-entries.ts';
const COMMIT = 'packages/consensus/src/core/role/commit.ts';

export const REPLICATION_MUTANTS: readonly Mutant[] = [
  {
    name: 'commit-of-earlier-term',
    bug: 'A leader commits an entry of an earlier term because a majority has it.',
    origin: '§5.4.2, figure 8',
    patches: [
      {
        file: COMMIT,
        search: 'index <= state.commitIndex || state.log.termAt(index) !== leader.term',
        replace: 'index <= state.commitIndex',
      },
    ],
    pinned: [11, 25, 10],
  },
  {
    name: 'append-ack-before-persist',
    bug: 'A follower acknowledges entries that are still being written.',
    origin: 'figure 2: persistent state is updated before an answer',
    patches: [
      {
        file: APPEND,
        search: 'out.sendWhenDurable(from, { ...responseTo(core, request), success: true, matchIndex }, replyId);',
        replace: 'out.send(from, { ...responseTo(core, request), success: true, matchIndex }, replyId);',
      },
    ],
    pinned: [24, 20, 16],
  },
  {
    name: 'leader-counts-itself-before-persist',
    bug: 'A leader that writes while it replicates counts itself for entries that its own disk does not hold yet.',
    origin: 'thesis §10.2.1',
    patches: [
      {
        file: COMMIT,
        search: 'id === state.nodeId ? state.durableIndex :',
        replace: 'id === state.nodeId ? state.log.lastIndex :',
      },
    ],
    pinned: [17, 15, 14],
  },
  {
    name: 'ack-beyond-verified',
    bug: 'A follower acknowledges its whole log, also what the request said nothing about.',
    origin: 'figure 2, rule 5 of AppendEntries: up to the last new entry',
    patches: [
      {
        file: APPEND,
        search: 'const matchIndex = prevLogId.index + entries.length;',
        replace: 'const matchIndex = state.log.lastIndex;',
      },
    ],
    pinned: [44, 13, 19],
  },
  {
    name: 'truncation-without-conflict',
    bug: 'A follower removes all that follows the position of a request, also what agrees with it.',
    origin: "figure 2, rule 3 of AppendEntries; a mistake that the Students' Guide to Raft warns of",
    patches: [
      {
        file: APPEND,
        search: '!log.has(entry.logId)',
        replace: '!log.has(entry.logId) || log.lastIndex > 0',
      },
    ],
    pinned: [18],
  },
  {
    name: 'commit-by-earlier-leader',
    bug: 'A follower takes over the commit index of a leader whose term is over.',
    origin: '§5.1: a request of an earlier term is refused',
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
    pinned: [87],
  },
  {
    name: 'log-time-by-one-clock',
    bug: 'Time in the log is that of the leader: when its clock is a year ahead, everything that can expire does.',
    origin: 'this library, until its time followed most clocks',
    patches: [
      {
        file: 'packages/consensus/src/core/role/log-time.ts',
        search: 'leader.time.aheadMs = isJump ? Math.min(acceptedMs, medianMs) : medianMs;',
        replace: 'leader.time.aheadMs = core.time.wallMs - core.time.nowMs;',
      },
    ],
    options: { nodes: 3, faults: ['clock'] },
    pinned: [4],
  },
  {
    name: 'heartbeat-commit-beyond-match',
    bug: 'A heartbeat carries the commit index of the leader, and a follower commits whatever it has up to there.',
    origin: '§5.3; etcd/raft has a guard against it where it sends heartbeats',
    patches: [
      {
        file: 'packages/consensus/src/core/leader/heartbeat-round.ts',
        search: 'return Math.min(core.state.commitIndex, progress.matchIndex);',
        replace: 'return Math.max(core.state.commitIndex, progress.matchIndex);',
      },
      // Leader and follower each prevent it alone.
      {
        file: 'packages/consensus/src/core/handler/heartbeat.ts',
        search: 'commitTo(core, Math.min(request.commitIndex, core.state.verifiedIndex));',
        replace: 'commitTo(core, Math.min(request.commitIndex, core.state.log.lastIndex));',
      },
    ],
    pinned: [21, 22, 18],
  },
  {
    name: 'failed-write-ignored',
    bug: 'The log store takes a write that failed as done, and goes on behind the hole.',
    origin: 'the errors of fsync that PostgreSQL dropped until 2018; hashicorp/raft-wal pull 32',
    patches: [
      {
        file: 'packages/consensus/src/storage/wal/segment-writer.ts',
        search: 'await segment.file.write(this.#offset, bytes);',
        replace: 'await segment.file.write(this.#offset, bytes).catch(() => undefined);',
      },
    ],
    pinned: [31, 49, 38],
  },
];
