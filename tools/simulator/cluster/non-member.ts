/** Messages from a non-member, such as a malicious or misconfigured program. */

import type { NodeId, Term } from 'zlayer-consensus';
import type { Message } from 'zlayer-consensus/ports';
import { logId } from 'zlayer-consensus/ports';
import type { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';

/** The ID of the non-member. No run has this many nodes. */
export const NON_MEMBER: NodeId = 4000;

export const CLAIMS = ['leads', 'take-over', 'wants-votes', 'refuses'] as const;

/**
 * The kind of message that a simulated non-member sends:
 * - `leads`: a heartbeat that claims leadership of the term.
 * - `take-over`: a request to start an election immediately.
 * - `wants-votes`: a vote request.
 * - `refuses`: a rejected pre-vote.
 */
export type Claim = (typeof CLAIMS)[number];

/**
 * Returns the message for a claim. It bypasses the wire codec, so its numbers may exceed what a real network would
 * accept.
 */
export function messageOf(claim: Claim, term: Term): Message {
  switch (claim) {
    case 'leads':
      return {
        type: 'heartbeat-request',
        term,
        epoch: 1,
        round: 1,
        commitIndex: Number.MAX_SAFE_INTEGER,
        leaderCommitIndex: 0,
        acknowledged: { term: 0, index: 0 },
        recovery: null,
        clusterClockMs: 0,
      };
    case 'take-over':
      return { type: 'timeout-now', term };
    case 'wants-votes':
      return { type: 'vote-request', term, lastLogId: logId(term, Number.MAX_SAFE_INTEGER), transfer: true };
    case 'refuses':
      return { type: 'pre-vote-response', term, granted: false, lastLogId: logId(0, 0), lostUpTo: null };
  }
}

/** Sends a message and ignores the reply. `onArrive` runs on arrival, and returns whether the node receives it. */
export function sendAs(
  network: VirtualNetwork,
  { from, to }: { readonly from: NodeId; readonly to: NodeId },
  message: Message,
  onArrive: () => boolean,
): void {
  network.transmit({
    from,
    to,
    lane: 'small',
    isDuplicable: true,
    deliver: ({ inbound }) => {
      if (!onArrive()) {
        return;
      }
      network.onArrive(from, to, message);
      inbound.receive(from, message, () => undefined);
    },
    lose: () => undefined,
  });
}
