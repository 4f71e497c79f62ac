/**
 * Tracks members announced with `MemberAdd` and promotes them once they have joined as learners. An announcement does
 * not change the Raft membership, because a voter that is not running could cost the cluster its quorum.
 */

import { backgroundTimers, Deadline, fixedPause, retry, systemClock } from 'zlayer-consensus/internal';
import { StatusError, status } from '../rpc/status.ts';
import { every } from '../system/timers.ts';
import type { MemberMessage } from '../wire/messages.ts';
import type { Member } from './member.ts';
import { announcedIdOf, membersOf } from './member-list.ts';

const CHECK_INTERVAL_MS = 500;

export class AnnouncedMembers {
  readonly #member: Member;
  readonly #announced = new Map<bigint, MemberMessage>();
  #stopChecking: (() => void) | null = null;

  constructor(member: Member) {
    this.#member = member;
  }

  /** Lists the announced members that have not joined. Announcements exist only in this member's memory. */
  list(): readonly MemberMessage[] {
    return [...this.#announced.values()].filter(({ peerURLs: [url = ''] }) => this.#find(url) === undefined);
  }

  /** True if the member was announced and has not joined yet. */
  has(id: bigint): boolean {
    return this.list().some(({ ID }) => ID === id);
  }

  /** Withdraws an announcement. Returns false if there was none. */
  delete(id: bigint): boolean {
    return this.has(id) && this.#announced.delete(id);
  }

  /** @throws StatusError if the URL is invalid or already belongs to a member */
  add(peerURLs: readonly string[], isLearner: boolean): MemberMessage {
    const [url = ''] = peerURLs;
    if (!URL.canParse(url) || new URL(url).port === '') {
      throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: given member URLs are invalid');
    }
    if (this.#find(url) !== undefined || this.list().some((each) => each.peerURLs.includes(url))) {
      throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: Peer URLs already exists');
    }
    const member = { ID: announcedIdOf(peerURLs), name: '', peerURLs, clientURLs: [], isLearner };
    this.#announced.set(member.ID, member);
    this.#stopChecking ??= every(CHECK_INTERVAL_MS, () => this.#promoteJoined());
    return member;
  }

  #find(url: string): MemberMessage | undefined {
    return membersOf(this.#member.metrics()).find(({ peerURLs }) =>
      peerURLs.some((each) => new URL(each).host === new URL(url).host),
    );
  }

  #promoteJoined(): void {
    for (const { ID, peerURLs, isLearner } of this.#announced.values()) {
      const [url = ''] = peerURLs;
      const joined = this.#find(url);
      if (joined !== undefined) {
        this.#announced.delete(ID);
      }
      if (joined?.isLearner === true && !isLearner) {
        void this.#promote(joined.ID, url);
      }
    }
    if (this.#announced.size === 0) {
      this.#stopChecking?.();
      this.#stopChecking = null;
    }
  }

  /**
   * Retries while the learner is a member, because transferring a large state can take longer than one call. It must
   * stop after a removal, since `addVoter` would add the member again.
   */
  async #promote(id: bigint, url: string): Promise<void> {
    const { node, logger } = this.#member;
    let lastWarning = '';
    const isWaiting = ({ ID, isLearner }: MemberMessage): boolean => ID === id && isLearner;
    const logAndRetry = (error: unknown): boolean => {
      const warning = `failed to promote the member at ${url}, will retry: ${String(error)}`;
      if (warning !== lastWarning) {
        logger.warn({ error }, warning);
      }
      lastWarning = warning;
      return true;
    };
    const forever = new Deadline(systemClock, {}, Number.POSITIVE_INFINITY);
    await retry(forever, fixedPause(backgroundTimers, CHECK_INTERVAL_MS, logAndRetry), async () => {
      if (node.metrics().stopped === null && membersOf(node.metrics()).some(isWaiting)) {
        await node.addVoter(Number(id), new URL(url).host);
      }
    });
  }
}
