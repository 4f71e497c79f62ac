/** Somebody who is no member and says what only members should: a hostile program, or one with a wrong configuration. */

import type { NodeId, Term } from 'zlayer-consensus';
import { logId } from 'zlayer-consensus/core';
import type { Message } from 'zlayer-consensus/ports';
import type { SimFabric } from './sim-fabric.ts';

/** No run has so many nodes. */
export const STRANGER: NodeId = 4000;

export const CLAIMS = ['leads', 'take-over', 'wants-votes', 'refuses'] as const;

/**
 * What a node that is no member says in a message:
 * - `leads`: that it leads the term.
 * - `take-over`: that the node shall campaign.
 * - `wants-votes`: that it is a candidate.
 * - `refuses`: that it refuses its vote.
 */
export type Claim = (typeof CLAIMS)[number];

/** Nobody's bytes are checked here: the numbers may be larger than what a network lets in. */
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

/** Sends what nobody answers to. `onArrive` is asked when it is there: does the node hear it? */
export function sendAs(
  fabric: SimFabric,
  { from, to }: { readonly from: NodeId; readonly to: NodeId },
  message: Message,
  onArrive: () => boolean,
): void {
  fabric.carry({
    from,
    to,
    lane: 'small',
    isDuplicable: true,
    deliver: ({ inbound }) => {
      if (!onArrive()) {
        return;
      }
      fabric.onArrive(from, to, message);
      inbound.receive(from, message, () => undefined);
    },
    lose: () => undefined,
  });
}
