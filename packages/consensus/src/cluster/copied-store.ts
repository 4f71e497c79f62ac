/**
 * Finds a second process that runs with a copy of this node's store: a directory copied beside the original, a disk
 * restored while the old machine still runs. Each copy votes for itself, so that a term could get two leaders.
 *
 * Each start has an id of its own, told in handshakes. A node asks the address under which the cluster knows it. If
 * itself answers, or nobody, all is well. If another start of the same store does, both exist at this moment: the node
 * leads and campaigns no more, and tells the other one. A node that hears a leader need not ask: it is at that address.
 */

import { withTimeout } from '../base/deadline.ts';
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Switches } from '../engine/switches.ts';
import type { TimerHandle } from '../ports/clock.ts';
import type { LocalIdentity, PeerConnection } from '../ports/network.ts';
import { callPeer } from '../rpc/methods.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';

export interface CopiedStoreParts extends Pick<RuntimeParts, 'nodeId' | 'clock' | 'timers' | 'network' | 'config'> {
  readonly identity: { readonly local: LocalIdentity };
  readonly group: Group;
  readonly events: Events;
  readonly health: Health;
  readonly switches: Switches;
  readonly stopSignal: AbortSignal;
}

/** Between two looks, in election timeouts: the first look after a start or a lost leader waits for nothing. */
const LOOK_EVERY = 5;

export class CopiedStore {
  readonly #parts: CopiedStoreParts;
  readonly #everyMs: number;
  #isLooking = false;
  #timer: TimerHandle | null = null;
  /** When the other one was last met, monotonic ms. */
  #metMs: number | null = null;

  constructor(parts: CopiedStoreParts) {
    this.#parts = parts;
    this.#everyMs = LOOK_EVERY * parts.config.electionTimeoutMaxMs;
  }

  start(): void {
    this.#parts.events.listen((event) => {
      if (event.type === 'role-changed' && !this.#isFollowing()) {
        this.#look();
      }
    });
    this.#repeat();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** The other one told of itself, or answered. */
  met(where: string): void {
    const { nodeId, clock, health } = this.#parts;
    this.#metMs = clock.nowMs();
    const message =
      `another process runs as node ${nodeId} with a copy of this store, ${where}: one acknowledged write may be lost ` +
      'with each election. Stop one of the two and delete its data; a further node needs an id and an empty store of its own';
    health.state('COPIED_STORE', message);
  }

  #repeat(): void {
    const { timers, clock, health, switches } = this.#parts;
    if (!this.#isFollowing()) {
      this.#look();
    }
    if (this.#metMs !== null && clock.nowMs() - this.#metMs > 2 * this.#everyMs) {
      this.#metMs = null;
      health.withdraw('COPIED_STORE');
      switches.allowLeading('COPIED_STORE');
    }
    this.#timer = timers.setTimer(this.#everyMs, () => this.#repeat());
  }

  /** Does a leader of the cluster talk to this node? Then it is where the cluster looks for it. */
  #isFollowing(): boolean {
    const { nodeId, group } = this.#parts;
    const { leaderId } = group.status;
    return leaderId !== null && leaderId !== nodeId;
  }

  #look(): void {
    const { nodeId, group } = this.#parts;
    const addr = group.status.membership.membership.nodes.get(nodeId)?.addr;
    if (addr === undefined || this.#isLooking) {
      return;
    }
    this.#isLooking = true;
    this.#ask(addr)
      // Nobody answers there, which is no news for this node.
      .catch(() => undefined)
      .finally(() => {
        this.#isLooking = false;
      });
  }

  async #ask(addr: string): Promise<void> {
    const { nodeId, network, timers, config, identity, switches, stopSignal } = this.#parts;
    await withTimeout(timers, { signal: stopSignal, timeoutMs: config.rpcTimeoutMs }, async (signal) => {
      let line: PeerConnection | null = null;
      try {
        const own = identity.local;
        const { instanceId, startId } = await network.handshake(addr, { signal });
        if (stopSignal.aborted || instanceId !== own.instanceId || startId === own.startId) {
          return;
        }
        this.met(`at ${addr}`);
        switches.forbidLeading('COPIED_STORE');
        line = network.connect({ nodeId, addr, instanceId }, { onMessage: ignore, onUnreachable: ignore });
        // It refuses whatever comes from its own id, and knows why.
        await callPeer(line, 'readIndex', {}, { signal, timeoutMs: config.rpcTimeoutMs });
      } finally {
        line?.close();
      }
    });
  }
}

function ignore(): void {
  // The request tells.
}
