/** Notices a follower that hears its leader, but can't call it: each node has connections of its own. */
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Forwarder } from '../rpc/forwarding.ts';
import type { Health } from '../telemetry/health.ts';

export interface LeaderLineParts extends Pick<RuntimeParts, 'nodeId' | 'clock' | 'config'> {
  readonly group: Group;
  readonly forwarder: Pick<Forwarder, 'unreached' | 'readPosition'>;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
}

export class LeaderLine {
  readonly #parts: LeaderLineParts;
  #isTrying = false;

  constructor(parts: LeaderLineParts) {
    this.#parts = parts;
  }

  look(): void {
    const { nodeId, clock, config, group, forwarder, health } = this.#parts;
    const { unreached } = forwarder;
    const isHeard = clock.nowMs() - group.status.electionResetMs <= config.electionTimeoutMaxMs;
    if (unreached === null || !isHeard) {
      health.withdraw('LEADER_UNREACHABLE');
      return;
    }
    // Until then it may be a leader that has died, and is about to be replaced.
    const patienceMs = 2 * config.electionTimeoutMaxMs;
    if (unreached.lastMs - unreached.firstMs > patienceMs) {
      const message = `node ${nodeId} hears its leader, but can't call it at ${unreached.addr}: check that address and firewalls`;
      health.state('LEADER_UNREACHABLE', message);
    }
    // A node that is not ready gets no calls that would show when it is over.
    if (!this.#isTrying && clock.nowMs() - unreached.firstMs > patienceMs) {
      void this.#try();
    }
  }

  async #try(): Promise<void> {
    const { forwarder, config } = this.#parts;
    this.#isTrying = true;
    // The forwarder notes what came of it.
    await forwarder.readPosition({ timeoutMs: config.rpcTimeoutMs }).catch(() => undefined);
    this.#isTrying = false;
  }
}
