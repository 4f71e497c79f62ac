/**
 * A node is *joining* once a cluster has contacted it, and until it has received the membership. That takes a moment in
 * every first start. It lasts only if the cluster has gone, and the node's store then stays bound to that cluster.
 */

import type { Clock } from '../../base/ports/clock.ts';
import type { NodeId } from '../../core/ids.ts';

export class StalledJoins {
  readonly #clock: Clock;
  readonly #graceMs: number;
  #sinceMs: ReadonlyMap<NodeId, number> = new Map();

  constructor(clock: Clock, graceMs: number) {
    this.#clock = clock;
    this.#graceMs = graceMs;
  }

  /** Takes the nodes that are joining now, and returns the remedy for each that has been joining for the grace period. */
  advice(joining: readonly NodeId[]): string[] {
    const nowMs = this.#clock.nowMs();
    this.#sinceMs = new Map(joining.map((id) => [id, this.#sinceMs.get(id) ?? nowMs]));
    return [...this.#sinceMs]
      .filter(([, sinceMs]) => nowMs - sinceMs >= this.#graceMs)
      .map(([id]) => `if that cluster no longer exists, start node ${id}, which holds no data, with an empty store`);
  }
}
