/**
 * Membership safety (§6, thesis §4.1):
 * - A node uses the latest configuration in its log, and knows the committed one, even after installing a snapshot.
 * - The quorums of consecutive configurations intersect.
 * - A leader starts a change only after committing the previous change and an entry of its own term.
 */
import type { Entry } from '../../../packages/consensus/src/core/entry.ts';
import { isSameLogId, type LogId, type NodeId, type Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Membership, StoredMembership } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { CommittedLog } from '../observation/committed-log.ts';
import { describeMembership } from '../observation/entries.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { CoreView, NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';
import { doQuorumsMeet } from './own-quorum.ts';

const PROPERTY = 'membership safety';

interface Seen {
  readonly incarnation: number;
  readonly effective: StoredMembership;
  /** The term in which the node was leader at the time, or `null`. */
  readonly leaderTerm: Term | null;
}

export class MembershipSafety implements Oracle {
  readonly #committed: CommittedLog;
  readonly #seen = new Map<NodeId, Seen>();
  /** Transitions that have already been verified. */
  readonly #legal = new Set<string>();
  /** All configuration entries ever sent or written, sorted by index. */
  readonly #known: LogId[] = [];

  constructor(committed: CommittedLog) {
    this.#committed = committed;
  }

  sent(_node: NodeView, _to: NodeId, message: Message): void {
    if (message.type === 'append-request') {
      this.#note(message.entries);
    }
  }

  issued(_node: NodeView, write: LogWrite): void {
    if (write.type === 'append') {
      this.#note(write.entries);
    }
  }

  settled({ id, incarnation, core }: NodeView): void {
    if (core === null) {
      return;
    }
    const { effective, committed } = core.membership;
    this.#checkLatest(id, core);
    const seen = this.#seen.get(id);
    const leaderTerm = core.role.name === 'leader' ? core.hardState.term : null;
    if (seen?.incarnation === incarnation && seen.effective === effective && seen.leaderTerm === leaderTerm) {
      return;
    }
    this.#seen.set(id, { incarnation, effective, leaderTerm });
    const isKnown = committed.logId.index <= core.commitIndex;
    check(isKnown, PROPERTY, () => `node ${id} considers ${describe(committed)} committed at ${core.commitIndex}`);
    this.#checkCommitted(id, core);
    const wasLeading = seen?.incarnation === incarnation && leaderTerm !== null && seen.leaderTerm === leaderTerm;
    if (wasLeading && seen.effective !== effective) {
      this.#checkChange(id, core, seen.effective);
    }
  }

  #note(entries: readonly Entry[]): void {
    for (const { membership, logId } of entries) {
      if (membership === null || this.#known.some((known) => isSameLogId(known, logId))) {
        continue;
      }
      const position = this.#known.findLastIndex(({ index }) => index < logId.index) + 1;
      this.#known.splice(position, 0, logId);
    }
  }

  /** Checks that the effective configuration is still in the log, and that no later one is. */
  #checkLatest(id: NodeId, { log, membership }: CoreView): void {
    const { logId } = membership.effective;
    const isThere = logId.index <= log.purged.index || log.termAt(logId.index) === logId.term;
    check(isThere, PROPERTY, () => `node ${id} uses ${describe(membership.effective)}, which is not in its log`);
    for (let position = this.#known.length - 1; position >= 0; position -= 1) {
      const later = this.#known[position];
      if (later === undefined || later.index <= logId.index) {
        return;
      }
      const isHeld = later.index > log.purged.index && log.termAt(later.index) === later.term;
      check(
        !isHeld,
        PROPERTY,
        () => `node ${id} uses ${describe(membership.effective)}, but has one at ${later.index}`,
      );
    }
  }

  #checkCommitted(id: NodeId, { commitIndex, membership: { committed } }: CoreView): void {
    const { index } = this.#committed.membershipAt(commitIndex);
    const details = (): string => `node ${id} considers ${describe(committed)} committed, not the one at ${index}`;
    check(committed.logId.index === index, PROPERTY, details);
  }

  /** Checks a configuration that a leader has just appended. */
  #checkChange(id: NodeId, core: CoreView, before: StoredMembership): void {
    const { effective } = core.membership;
    const details = (): string => `leader ${id} goes from ${describe(before)} to ${describe(effective)}`;
    check(before.logId.index <= core.commitIndex, PROPERTY, () => `${details()}, which is not committed yet`);
    const isOwnTermCommitted = core.log.termAt(core.commitIndex) === core.hardState.term;
    check(isOwnTermCommitted, PROPERTY, () => `${details()} before it committed an entry of its term`);
    this.#checkStep(before.membership, effective.membership, details);
  }

  #checkStep(before: Membership, after: Membership, details: () => string): void {
    const key = `${JSON.stringify(before.configs)}>${JSON.stringify(after.configs)}`;
    if (this.#legal.has(key)) {
      return;
    }
    check(isStep(before, after), PROPERTY, details);
    check(
      doQuorumsMeet(before.configs, after.configs),
      PROPERTY,
      () => `${details()}, whose quorums may not intersect`,
    );
    this.#legal.add(key);
  }
}

/** True if the voters are unchanged, or one configuration is joint and shares a voter set with the other. */
function isStep(before: Membership, after: Membership): boolean {
  const [from, to] = [before.configs.map(String), after.configs.map(String)];
  if (to.length > 2 || to.length === 0) {
    return false;
  }
  if (from.length === 1 && to.length === 1) {
    return from[0] === to[0];
  }
  return from.some((set) => to.includes(set));
}

function describe({ logId, membership }: StoredMembership): string {
  return `${describeMembership(membership)} at ${logId.term}:${logId.index}`;
}
