/** Measures the round-trip time to a peer, from the first heartbeat of a round to its response. */
import type { NodeId } from '../core/ids.ts';
import type { Message } from '../core/message.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/telemetry.ts';

export interface RoundTripParts {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly observer: Observer;
}

export class RoundTrip {
  readonly #parts: RoundTripParts;
  readonly #name: string;
  #asked = { term: 0, round: 0, atMs: 0 };

  constructor(parts: RoundTripParts, peer: NodeId) {
    this.#parts = parts;
    this.#name = `round-trip.${peer}.ms`;
  }

  onSend(message: Message): void {
    if (message.type !== 'heartbeat-request') {
      return;
    }
    const { term, round } = message;
    if (term !== this.#asked.term || round > this.#asked.round) {
      this.#asked = { term, round, atMs: this.#parts.clock.nowMs() };
    }
  }

  onMessage(message: Message): void {
    const { term, round, atMs } = this.#asked;
    if (message.type !== 'heartbeat-response' || message.term !== term || message.round !== round || atMs < 0) {
      return;
    }
    this.#parts.observer.record(this.#name, this.#parts.clock.nowMs() - atMs);
    // Further responses in this round belong to later heartbeats, so they are not measured.
    this.#asked = { term, round, atMs: -1 };
  }
}
