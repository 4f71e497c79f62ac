/**
 * Decides when name hashes (log/name-hash.ts) are sent and required: from cluster version 7 on.
 *
 * Hosts learn of that version at different moments, and a reverted catalogue may be back at version 6. A host at
 * version 7 cannot tell these cases apart, and in the second the sender may mean another group. It therefore refuses
 * whatever names a replica without a hash, and asks the sender to include hashes. The sender does so from then on, so
 * groups work even if its copy of the catalogue stays behind.
 */

import type { NodeId } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { NameHash } from '../log/name-hash.ts';
import { EMPTY_BODY, type RemoteMethod } from './remote-method.ts';

const FIRST_VERSION = 7;

/** The remote method by which a host asks another to send it name hashes. */
export const SEND_NAME_HASHES: RemoteMethod<null, null> = {
  name: 'send-name-hashes',
  request: EMPTY_BODY,
  response: EMPTY_BODY,
  isUrgent: true,
};

export interface NameHashesDeps {
  readonly clusterVersion: Pick<NodeHandle['clusterVersion'], 'active' | 'protocolOf'>;
  /** Calls `SEND_NAME_HASHES` on a host. */
  readonly ask: (host: NodeId) => Promise<unknown>;
}

export class NameHashes {
  readonly #deps: NameHashesDeps;
  /** The hosts that have asked this host for hashes. */
  readonly #askedBy = new Set<NodeId>();
  /** The hosts to which a call of `ask` is in flight. */
  readonly #asking = new Set<NodeId>();

  constructor(deps: NameHashesDeps) {
    this.#deps = deps;
  }

  get isActive(): boolean {
    return this.#deps.clusterVersion.active >= FIRST_VERSION;
  }

  /** Returns the hash if it may be sent to `host`, and otherwise `undefined`. */
  toSend(host: NodeId, hash: NameHash | undefined): NameHash | undefined {
    if (this.isActive) {
      return hash;
    }
    // A host that has asked may since have been reverted to the previous release.
    const wantsHashes = this.#askedBy.has(host) && this.#deps.clusterVersion.protocolOf(host) >= FIRST_VERSION;
    return wantsHashes ? hash : undefined;
  }

  /** Returns false if what a host has sent must be refused for lack of a hash, and asks that host for hashes. */
  admit(from: NodeId, hash: NameHash | undefined): boolean {
    if (hash !== undefined || !this.isActive) {
      return true;
    }
    if (!this.#asking.has(from)) {
      this.#asking.add(from);
      // If the call fails, the next message without a hash repeats it.
      const onEnd = (): void => void this.#asking.delete(from);
      this.#deps.ask(from).then(onEnd, onEnd);
    }
    return false;
  }

  /** Handles `SEND_NAME_HASHES`. */
  onAsked(from: NodeId): null {
    this.#askedBy.add(from);
    return null;
  }
}
