/** Measures the round-trip time to a peer, from the first heartbeat of a round to its response. */

import type { Clock } from '../../base/ports/clock.ts';
import type { Observer } from '../../base/ports/telemetry.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Message } from '../../core/message.ts';

export interface RoundTripDeps {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly observer: Observer;
}

export class RoundTrip {
  readonly #deps: RoundTripDeps;
  readonly #name: string;
  #sent = { term: 0, round: 0, atMs: 0 };

  constructor(deps: RoundTripDeps, peer: NodeId) {
    this.#deps = deps;
    this.#name = `round-trip.${peer}.ms`;
  }

  onSend(message: Message): void {
    if (message.type !== 'heartbeat-request') {
      return;
    }
    const { term, round } = message;
    if (term !== this.#sent.term || round > this.#sent.round) {
      this.#sent = { term, round, atMs: this.#deps.clock.nowMs() };
    }
  }

  onMessage(message: Message): void {
    const { term, round, atMs } = this.#sent;
    if (message.type !== 'heartbeat-response' || message.term !== term || message.round !== round || atMs < 0) {
      return;
    }
    this.#deps.observer.record(this.#name, this.#deps.clock.nowMs() - atMs);
    // Further responses in this round belong to later heartbeats, so they are not measured.
    this.#sent = { term, round, atMs: -1 };
  }
}
