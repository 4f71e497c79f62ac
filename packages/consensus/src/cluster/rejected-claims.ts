/** Tells of nodes that claim to lead a term which another one leads. */

import { PeerRefusedError } from '../base/errors.ts';
import type { Effect } from '../core/effect.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Events } from '../telemetry/events.ts';

type RefusedClaim = Extract<Effect, { type: 'claim-refused' }>;

export interface RefusedClaimsParts extends Pick<RuntimeParts, 'nodeId' | 'observer'> {
  readonly events: Events;
}

export class RefusedClaims {
  readonly #parts: RefusedClaimsParts;
  #last: RefusedClaim | null = null;

  constructor(parts: RefusedClaimsParts) {
    this.#parts = parts;
  }

  /** Each is counted. A claim that is repeated, as leaders do with every heartbeat, is told of once. */
  report(claim: RefusedClaim): void {
    const { nodeId, observer, events } = this.#parts;
    const { by, leaderId, term } = claim;
    observer.count('claim.refused', 1);
    const isRepeated = this.#last?.by === by && this.#last.term === term;
    this.#last = claim;
    if (isRepeated) {
      return;
    }
    const error = new PeerRefusedError(
      'node',
      `node ${by} claims to lead term ${term}, which node ${leaderId} leads: node ${nodeId} knows no voter ${by} and takes ` +
        `nothing of it. Find out what runs as node ${by}, and stop it`,
    );
    events.emit({ type: 'peer-refused', peer: by, error });
  }
}
