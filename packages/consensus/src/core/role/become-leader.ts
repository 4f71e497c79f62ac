/** Winning an election. */
import type { Core } from '../context.ts';
import { blankEntry } from '../entry.ts';
import { logId } from '../ids.ts';
import { startRound } from '../leader/heartbeat-round.ts';
import type { Leader } from '../leader/leader.ts';
import { ReadQueue } from '../leader/read-queue.ts';
import { Rounds } from '../leader/rounds.ts';
import { syncProgress } from '../leader/sync-progress.ts';
import { appendToLog } from './append.ts';
import { clearLossMark } from './log-loss.ts';
import { nextTimeMs, startClock } from './log-time.ts';
import { setRole } from './own-role.ts';
import type { Ballot } from './role.ts';
import { settleTransfer } from './settle-transfer.ts';

/** Takes the lead, and appends the blank entry that lets this term commit (§8). `clocks`: as the ballot has them. */
export function becomeLeader(core: Core, clocks: Ballot['clocks']): void {
  const { state, time } = core;
  const term = state.hardState.term;
  const blankIndex = state.log.lastIndex + 1;
  const leader: Leader = {
    term,
    blankIndex,
    progress: new Map(),
    rounds: new Rounds(),
    reads: new ReadQueue(),
    nextEpoch: 1,
    time: { aheadMs: 0, heldJumpMs: 0, clockCount: 0, timeMs: state.lastTimeMs, atMs: time.nowMs },
    wrongClocks: new Set(),
    nextHeartbeatMs: time.nowMs,
    deferredUntilMs: Number.POSITIVE_INFINITY,
    postponedPurgeIndex: null,
    isCommitDirty: false,
    isNoticeDue: false,
    change: null,
    queuedChanges: [],
    isLeaseRevoked: false,
  };
  const { effective } = state.membership;
  if (effective.logId.index > state.commitIndex || effective.membership.configs.length > 1) {
    leader.change = { id: null };
  }
  setRole(core, { name: 'leader', leader }, state.nodeId);
  state.lastLedTerm = term;
  // The election has shown that this log has every committed entry.
  clearLossMark(core);
  // Any transfer that this node started in an earlier term has failed.
  settleTransfer(core, null);
  syncProgress(core, leader);
  startClock(core, leader, clocks);
  appendToLog(core, [blankEntry(logId(term, blankIndex), nextTimeMs(core, leader))]);
  startRound(core, leader);
}
