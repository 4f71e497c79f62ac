/**
 * Knows which calls of `once` are running on this node, and asks the other nodes about theirs. It runs on the consensus
 * thread, and so responds while a function blocks the application's thread.
 */
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { InboundRequestOptions, PeerRequest } from 'zlayer-consensus/ports';
import { checkRole, withTimeout } from 'zlayer-consensus/toolkit';

/** The peer method whose body is the ID of a call. The response is one byte if the call is running, and else empty. */
export const RUNNING_METHOD = 'sqliteRunning1';

export class RunningCalls {
  /** For the ID of each call, the function that lets its replica hibernate again. */
  readonly #releases = new Map<string, (() => void) | undefined>();

  /** Idempotent. `retain` keeps a tenant's replica awake. */
  add(callId: string, retain?: () => () => void): void {
    if (!this.#releases.has(callId)) {
      this.#releases.set(callId, retain?.());
    }
  }

  delete(callId: string): void {
    this.#releases.get(callId)?.();
    this.#releases.delete(callId);
  }

  async respond({ method, body }: PeerRequest, { caller }: InboundRequestOptions): Promise<Uint8Array> {
    if (caller !== undefined) {
      checkRole(caller, { method, role: 'peer' });
    }
    return new Uint8Array(this.#releases.has(new TextDecoder().decode(body)) ? [1] : []);
  }

  /** True if a member confirms that it runs the call. One that is unreachable does not. */
  async isRunning(node: NodeHandle, callId: string): Promise<boolean> {
    if (this.#releases.has(callId)) {
      return true;
    }
    const { nodeId, config, stopSignal } = node.env;
    const timeoutMs = config.electionTimeoutMaxMs;
    const request = { method: RUNNING_METHOD, body: Buffer.from(callId), timeoutMs, isUrgent: true };
    const peers = [...node.status.membership.membership.nodes.keys()].filter((id) => id !== nodeId);
    const confirmations = peers.map(async (peer) => {
      const response = await withTimeout(node.env.timers, { signal: stopSignal, timeoutMs }, async (signal) =>
        node.connection(peer)?.request(request, { signal }),
      );
      const isConfirmed = response?.type === 'ok' && response.body.byteLength > 0;
      return isConfirmed || Promise.reject(response);
    });
    return await Promise.any(confirmations).catch(() => false);
  }
}
