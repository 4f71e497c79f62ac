/** Measures the round-trip time to one peer, from a heartbeat to its response. */

import type { Environment } from '../../base/environment.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Message } from '../../core/message.ts';

/** A negative time, which replaces the send time of a heartbeat once it has been measured. */
const MEASURED = -1;

export class RoundTrip {
  readonly #env: Environment;
  readonly #name: string;
  /** The first heartbeat of the latest round. The leader numbers its rounds, and a response echoes the number. */
  #sent = { term: 0, round: 0, atMs: 0 };

  constructor(env: Environment, peer: NodeId) {
    this.#env = env;
    this.#name = `round-trip.${peer}.ms`;
  }

  onSend(message: Message): void {
    if (message.type !== 'heartbeat-request') {
      return;
    }
    const { term, round } = message;
    if (term !== this.#sent.term || round > this.#sent.round) {
      this.#sent = { term, round, atMs: this.#env.clock.nowMs() };
    }
  }

  onMessage(message: Message): void {
    const { term, round, atMs } = this.#sent;
    const isResponseToSent = message.type === 'heartbeat-response' && message.term === term && message.round === round;
    const isMeasured = atMs < 0;
    if (!isResponseToSent || isMeasured) {
      return;
    }
    this.#env.observer.record(this.#name, this.#env.clock.nowMs() - atMs);
    // The leader may send more heartbeats in this round, to announce a commit. Their responses would seem too slow.
    this.#sent = { term, round, atMs: MEASURED };
  }
}
