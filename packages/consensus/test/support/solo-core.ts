/** A single core, for tests that act as its disk and its peers. */
import type { Effect } from '../../src/core/effect.ts';
import type { LogIndex, NodeId } from '../../src/core/ids.ts';
import type { Input } from '../../src/core/input.ts';
import type { Leader } from '../../src/core/leader/leader.ts';
import type { Progress } from '../../src/core/leader/progress.ts';
import { voterIds } from '../../src/core/membership/membership.ts';
import type { Message, SnapshotMeta, SnapshotOffer } from '../../src/core/message.ts';
import type { CoreOptions } from '../../src/core/options.ts';
import {
  at,
  ELECTION_MIN_MS,
  effectsOf,
  heartbeatResponse,
  type InitialStateInit,
  makeCore,
  proposal,
  voteResponse,
} from './core-kit.ts';
import type { OpenCore } from './open-core.ts';

/** Every write is durable immediately unless `isDiskSlow` is set. */
export class SoloCore {
  readonly core: OpenCore;
  nowMs = 0;
  isDiskSlow = false;
  #issuedSeq = 0;
  #durableSeq = 0;

  constructor(init: InitialStateInit = {}, options: Partial<CoreOptions> = {}) {
    this.core = makeCore(init, options);
  }

  /**
   * Steps the inputs as one batch. Unless the disk is slow, the result includes the effects of the completed writes.
   */
  step(...inputs: Input[]): Effect[] {
    const effects = this.core.stepAll(inputs, at(this.nowMs));
    for (const effect of effects) {
      if (effect.type === 'persist' || effect.type === 'install-snapshot') {
        this.#issuedSeq = effect.seq;
      }
    }
    return this.isDiskSlow ? effects : [...effects, ...this.flushDisk()];
  }

  receive(from: NodeId, message: Message, replyId = 0): Effect[] {
    return this.step({ type: 'message', from, message, replyId });
  }

  /** All writes so far become durable. */
  flushDisk(): Effect[] {
    if (this.#durableSeq === this.#issuedSeq) {
      return [];
    }
    this.#durableSeq = this.#issuedSeq;
    return this.step({ type: 'persisted', seq: this.#durableSeq });
  }

  tickAt(nowMs: number): Effect[] {
    this.nowMs = nowMs;
    return this.step({ type: 'tick' });
  }

  propose(...texts: string[]): Effect[] {
    return this.step(...texts.map((text) => proposal(text)));
  }

  /** Reports all committed entries as applied. */
  applyAll(): Effect[] {
    const { log, commitIndex } = this.core.state;
    const committed = log.logIdAt(commitIndex);
    if (committed === null) {
      throw new Error(`commit index ${commitIndex} is not in the log`);
    }
    return this.step({ type: 'applied', logId: committed });
  }

  receiveSnapshot(from: NodeId, offer: SnapshotOffer, replyId = 0): Effect[] {
    return this.step({ type: 'snapshot-received', from, offer, replyId });
  }

  /** A snapshot of the applied state up to `index`, with the committed membership. */
  buildSnapshot(index: LogIndex = this.core.state.applied.index): Effect[] {
    const { log, membership } = this.core.state;
    const lastLogId = log.logIdAt(index);
    if (lastLogId === null) {
      throw new Error(`index ${index} is not in the log`);
    }
    const meta: SnapshotMeta = {
      id: `own-${lastLogId.term}-${index}`,
      lastLogId,
      lastTimeMs: 0,
      membership: membership.committed,
    };
    return this.step({ type: 'snapshot-built', meta });
  }

  /** Campaigns without a pre-vote and wins with all votes. Returns the new leader's effects. */
  becomeLeader(): Effect[] {
    const { state } = this.core;
    const voters = voterIds(state.membership.effective.membership);
    const from = state.leaderId ?? voters.find((id) => id !== state.nodeId);
    const asked = from === undefined ? this.step({ type: 'elect' }) : this.receive(from, this.#timeoutNow());
    if (state.role.name === 'leader') {
      return asked;
    }
    const effects: Effect[] = [];
    for (const voter of voters) {
      if (voter === state.nodeId || this.core.state.role.name !== 'candidate') {
        continue;
      }
      effects.push(...this.receive(voter, voteResponse(state.hardState.term, true)));
    }
    this.leader();
    return effects;
  }

  leader(): Leader {
    const { role } = this.core.state;
    if (role.name !== 'leader') {
      throw new Error(`expected a leader, not a ${role.name}`);
    }
    return role.leader;
  }

  progressOf(peer: NodeId): Progress {
    const progress = this.leader().progress.get(peer);
    if (progress === undefined) {
      throw new Error(`no progress of ${peer}`);
    }
    return progress;
  }

  /** The peer acknowledges all entries up to `index`, in a response to the latest round. */
  acknowledge(peer: NodeId, index: LogIndex = this.core.state.log.lastIndex): Effect[] {
    const { epoch } = this.progressOf(peer);
    const { term, rounds } = this.leader();
    return this.receive(peer, {
      type: 'append-response',
      term,
      epoch,
      round: rounds.current,
      prevIndex: 0,
      success: true,
      matchIndex: index,
      conflictHint: null,
      lastIndex: index,
      promiseMs: ELECTION_MIN_MS,
    });
  }

  /** The peer responds to the latest heartbeat round. By default, its verified index is its match index. */
  beat(peer: NodeId, verifiedIndex: LogIndex = this.progressOf(peer).matchIndex): Effect[] {
    const { epoch } = this.progressOf(peer);
    const { term, rounds } = this.leader();
    return this.receive(peer, heartbeatResponse(term, { epoch, round: rounds.current, verifiedIndex }));
  }

  /** Creates a leader whose peers have the whole log, including the blank entry. */
  becomeSettledLeader(): void {
    this.becomeLeader();
    for (const peer of [...this.leader().progress.keys()]) {
      this.acknowledge(peer);
    }
    this.applyAll();
  }

  #timeoutNow(): Message {
    return { type: 'timeout-now', term: this.core.state.hardState.term };
  }
}

/** Returns the range of each append to a peer, in order. */
export function appendsTo(effects: readonly Effect[], peer: NodeId): { prev: LogIndex; toIndex: LogIndex }[] {
  return effectsOf(effects, 'replicate')
    .filter(({ to }) => to === peer)
    .map(({ prevLogId, toIndex }) => ({ prev: prevLogId.index, toIndex }));
}
