/**
 * Members that an operator has announced: they get their votes as soon as they have joined. Until then they change nothing:
 * a vote that nobody has could cost the quorum.
 */

import { StatusError } from '../rpc/status.ts';
import { status } from '../rpc/status-codes.ts';
import { every, pause } from '../system/timers.ts';
import type { MemberMessage } from '../wire/messages.ts';
import type { Member } from './member.ts';
import { announcedIdOf, membersOf } from './member-list.ts';

const LOOK_INTERVAL_MS = 500;

export class ExpectedMembers {
  readonly #member: Member;
  readonly #expected = new Map<bigint, MemberMessage>();
  #stopLooking: (() => void) | null = null;

  constructor(member: Member) {
    this.#member = member;
  }

  /** Known to this member alone, as long as it runs. */
  list(): readonly MemberMessage[] {
    return [...this.#expected.values()].filter(({ peerURLs: [url = ''] }) => this.#find(url) === undefined);
  }

  /** Was it announced, and has not joined yet? */
  has(id: bigint): boolean {
    return this.list().some(({ ID }) => ID === id);
  }

  /** Returns whether it was expected. */
  delete(id: bigint): boolean {
    return this.has(id) && this.#expected.delete(id);
  }

  /** @throws StatusError for an address that is none, or belongs to a member */
  add(peerURLs: readonly string[], isLearner: boolean): MemberMessage {
    const [url = ''] = peerURLs;
    if (!URL.canParse(url) || new URL(url).port === '') {
      throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: given member URLs are invalid');
    }
    if (this.#find(url) !== undefined || this.list().some((each) => each.peerURLs.includes(url))) {
      throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: Peer URLs already exists');
    }
    const member = { ID: announcedIdOf(peerURLs), name: '', peerURLs, clientURLs: [], isLearner };
    this.#expected.set(member.ID, member);
    this.#stopLooking ??= every(LOOK_INTERVAL_MS, () => this.#look());
    return member;
  }

  #find(url: string): MemberMessage | undefined {
    return membersOf(this.#member.metrics()).find(({ peerURLs }) =>
      peerURLs.some((each) => new URL(each).host === new URL(url).host),
    );
  }

  #look(): void {
    for (const { ID, peerURLs, isLearner } of this.#expected.values()) {
      const [url = ''] = peerURLs;
      const joined = this.#find(url);
      if (joined !== undefined) {
        this.#expected.delete(ID);
      }
      if (joined?.isLearner === true && !isLearner) {
        void this.#promote(joined.ID, url);
      }
    }
    if (this.#expected.size === 0) {
      this.#stopLooking?.();
      this.#stopLooking = null;
    }
  }

  /** A large state takes longer to arrive than one call may. Not after a removal: the call would add it again. */
  async #promote(id: bigint, url: string): Promise<void> {
    const { node, logger } = this.#member;
    let lastWarning = '';
    const isWaiting = ({ ID, isLearner }: MemberMessage): boolean => ID === id && isLearner;
    while (node.metrics().stopped === null && membersOf(node.metrics()).some(isWaiting)) {
      try {
        await node.addVoter(Number(id), new URL(url).host);
        return;
      } catch (error) {
        const warning = `the member at ${url} could not be promoted, which will be retried: ${String(error)}`;
        if (warning !== lastWarning) {
          logger.warn({ error }, warning);
        }
        lastWarning = warning;
        await pause(LOOK_INTERVAL_MS);
      }
    }
  }
}
