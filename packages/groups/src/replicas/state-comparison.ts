/**
 * Compares the states of a group's replicas before it hibernates. Most groups sleep long before they reach a snapshot
 * that all replicas build, so their states would otherwise never be compared.
 *
 * The leader asks for the checksum after its last entry. If all are equal, the group hibernates. Otherwise it asks
 * again, and the replicas then also put their checksums into their reports. The library finds the majority from those,
 * and repairs the others.
 */

import type { LogIndex, NodeId } from 'zlayer-consensus';
import type { ReplicaHandle } from 'zlayer-consensus/extension';
import type { PeerRequest, StateChecksum } from 'zlayer-consensus/ports';
import { gracePeriodMs, schema as is, type Schema, withTimeout } from 'zlayer-consensus/toolkit';

/** The remote method by which a leader asks a replica for its checksum. */
export const STATE_CHECKSUM = 'state-checksum';

interface ChecksumRequest {
  readonly index: LogIndex;
  readonly hasDiffered: boolean;
}

const checksumRequest = is.object<ChecksumRequest>({ index: is.counter, hasDiffered: is.boolean });

export const optionalChecksum: Schema<StateChecksum | null> = is.nullable(
  is.object<StateChecksum>({ at: is.logId, method: is.string, value: is.string }),
);

/** True if two checksums prove that their states differ. */
export function areDifferent(a: StateChecksum | null, b: StateChecksum | null): boolean {
  return a !== null && b !== null && a.at.index === b.at.index && a.method === b.method && a.value !== b.value;
}

export class StateComparison {
  /** True if a comparison has found a difference since this replica woke. */
  hasDiffered = false;
  readonly #handle: ReplicaHandle;
  /** The comparison of one position between one set of replicas, which `key` names. */
  #round: { readonly key: string; readonly beganMs: number; state: 'due' | 'running' | 'ended' } | null = null;
  #lastError: unknown;

  constructor(handle: ReplicaHandle) {
    this.#handle = handle;
  }

  /**
   * On the leader: returns true if the group may hibernate. Otherwise it compares the states, and calls `onEqual` if they
   * are equal. It gives up after the grace period, so that groups without a majority cannot fill `maxAwakeGroups`.
   */
  check(onEqual: () => void): boolean {
    const handle = this.#handle;
    const { nodeId, clock, config, logger, fail } = handle.env;
    const { index } = handle.status.last;
    const peers = handle.hasChecksum ? this.#peersAt(index) : [];
    const key = `${index}:${peers.join()}`;
    if (this.#round?.key !== key) {
      this.#round = { key, beganMs: clock.nowMs(), state: peers.length === 0 ? 'ended' : 'due' };
    }
    const round = this.#round;
    if (round.state === 'due' && clock.nowMs() - round.beganMs >= gracePeriodMs(config)) {
      const problem = this.hasDiffered ? 'differ, and have not been repaired' : 'could not be compared';
      logger[this.hasDiffered ? 'error' : 'warn'](
        { nodeId, error: this.#lastError },
        `the states of the replicas ${problem}`,
      );
      round.state = 'ended';
    }
    if (round.state === 'due' && handle.isIdle) {
      round.state = 'running';
      this.#compare(index, peers)
        .then((areEqual) => {
          round.state = areEqual ? 'ended' : 'due';
          return areEqual && onEqual();
        })
        .catch(fail);
    }
    return round.state === 'ended';
  }

  /** Handles `STATE_CHECKSUM`. */
  async handle({ body, timeoutMs }: PeerRequest, signal: AbortSignal): Promise<Uint8Array> {
    const handle = this.#handle;
    const { index, hasDiffered } = is.decodeBody(checksumRequest, body);
    this.hasDiffered ||= hasDiffered;
    await handle.waitUntil(() => handle.appliedLogId.index >= index, { signal, timeoutMs });
    return is.encodeBody(optionalChecksum, await handle.checksum(hasDiffered));
  }

  /** Returns the reachable peers that have the whole log. While a reachable one lacks entries, no group hibernates. */
  #peersAt(index: LogIndex): NodeId[] {
    const { env, status } = this.#handle;
    const sinceMs = env.clock.nowMs() - env.config.electionTimeoutMinMs;
    return [...status.membership.membership.nodes.keys()].filter((id) => {
      const peer = this.#handle.progressOf(id);
      return peer?.matchIndex === index && peer.contactMs > sinceMs;
    });
  }

  async #compare(index: LogIndex, peers: readonly NodeId[]): Promise<boolean> {
    const { hasDiffered } = this;
    const body = is.encodeBody(checksumRequest, { index, hasDiffered });
    const all = await Promise.all([this.#handle.checksum(hasDiffered), ...peers.map((peer) => this.#ask(peer, body))]);
    const differ = all.some((a) => all.some((b) => areDifferent(a, b)));
    this.hasDiffered ||= differ;
    return !differ && all.every((checksum) => checksum?.at.index === index);
  }

  /** Resolves with `null` if the peer has no checksum now, or does not respond. `check` logs it if that lasts. */
  async #ask(peer: NodeId, body: Uint8Array): Promise<StateChecksum | null> {
    const { config, timers, stopSignal } = this.#handle.env;
    const request = { method: STATE_CHECKSUM, body, timeoutMs: config.rpcTimeoutMs, isUrgent: false };
    const { timeoutMs } = request;
    const response = await withTimeout(timers, { timeoutMs, signal: stopSignal }, async (signal) =>
      this.#handle.connection(peer)?.request(request, { signal }),
    ).catch((error: unknown) => ({ type: 'failed', error }) as const);
    if (response === undefined || response.type === 'failed') {
      this.#lastError = response?.error;
      return null;
    }
    return is.decodeBody(optionalChecksum, response.body);
  }
}
