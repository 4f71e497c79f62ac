/**
 * Moves a cluster to the newest version of its requests that all members can apply: the leader asks each of them, and
 * appends an activation. Nobody else has to know when the last node was updated.
 */

import { withTimeout } from '../base/deadline.ts';
import { encodeActivation } from '../codec/session-bytes.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import type { Group } from '../engine/group.ts';
import type { CheckedParts } from '../engine/runtime-parts.ts';

export interface VersionSwitchParts
  extends Pick<CheckedParts, 'nodeId' | 'config' | 'clock' | 'timers' | 'network' | 'stateMachine' | 'logger'> {
  readonly group: Group;
}

const logIdOf = (logId: LogId): LogId => logId;

export class VersionSwitch {
  readonly #parts: VersionSwitchParts;
  #isAsking = false;
  #nextMs = 0;

  constructor(parts: VersionSwitchParts) {
    this.#parts = parts;
  }

  /** To be called again and again. */
  look(): void {
    const { group, clock, config, stateMachine } = this.#parts;
    const isNewest = stateMachine.version >= stateMachine.versions.max;
    if (isNewest || group.status.role !== 'leader' || this.#isAsking || clock.nowMs() < this.#nextMs) {
      return;
    }
    this.#isAsking = true;
    const rest = (): void => {
      this.#isAsking = false;
      this.#nextMs = clock.nowMs() + config.electionTimeoutMaxMs;
    };
    // A node that does not answer is asked again: the cluster goes on as it is.
    this.#tryToSwitch().then(rest, rest);
  }

  async #tryToSwitch(): Promise<void> {
    const { nodeId, group, config, stateMachine, logger } = this.#parts;
    const { logId, membership } = group.status.membership;
    const others = [...membership.nodes].filter(([id]) => id !== nodeId);
    const newest = await Promise.all(others.map(([id, node]) => this.#newestOf(id, node)));
    const version = Math.min(stateMachine.versions.max, ...newest);
    if (version <= stateMachine.version || group.status.membership.logId.index !== logId.index) {
      return;
    }
    await group.proposals.add(encodeActivation(version), { timeoutMs: config.proposeTimeoutMs }, logIdOf);
    logger.info({ nodeId, version }, `all members apply requests of version ${version}: it holds from now on`);
  }

  /** Throws when it can't be asked. */
  async #newestOf(id: NodeId, { addr, instanceId }: BasicNode): Promise<number> {
    const { network, timers, config } = this.#parts;
    return await withTimeout(timers, { timeoutMs: config.rpcTimeoutMs }, async (signal) => {
      const { nodeId, instanceId: found, versions } = await network.handshake(addr, { signal });
      return nodeId === id && found === instanceId ? versions.max : 0;
    });
  }
}
