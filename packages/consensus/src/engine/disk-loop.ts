/** The loop from the core to the log on the disk: entries go into the cache and the store, then their promises leave. */

import { DiskRoom } from '../cluster/disk-space.ts';
import type { InstallSnapshotEffect, OutgoingMessage, PersistEffect } from '../core/effect.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import type { PeerConnection } from '../ports/network.ts';
import type { Host } from './host.ts';
import { Persister } from './persister.ts';

interface Lines {
  send(outgoing: OutgoingMessage): void;
  readonly connection: (peer: NodeId) => PeerConnection | null;
}

interface Installer {
  install(effect: InstallSnapshotEffect): Promise<void>;
}

/** A peer that is more entries behind gets them from the log: a slow one must not cost the leader its memory. */
const CACHED_LAG_MAX = 4096;

export class DiskLoop {
  readonly persister: Persister;
  readonly room: DiskRoom;
  readonly #host: Host;

  constructor(host: Host, peers: Lines, snapshots: Installer) {
    this.#host = host;
    this.room = new DiskRoom({ ...host, connection: peers.connection });
    this.persister = new Persister({
      ...host,
      install: (effect) => snapshots.install(effect),
      onDurable: (seq, messages) => {
        for (const outgoing of messages) {
          peers.send(outgoing);
        }
        host.group.onPersisted(seq);
      },
      onFailure: host.fail,
    });
  }

  persist(effect: PersistEffect): void {
    const { cache, group } = this.#host;
    if (effect.truncateFrom !== null) {
      cache.truncate(effect.truncateFrom);
    }
    cache.releaseTo(Math.min(group.core.handedOnIndex(CACHED_LAG_MAX), group.applyQueue.applied.index));
    cache.append(effect.entries);
    cache.evictTo(group.core.durableIndex);
    this.persister.enqueue(effect);
  }

  purge(upTo: LogId): void {
    this.#host.cache.purgeTo(upTo.index);
    this.persister.purge(upTo);
    this.#host.events.emit({ type: 'log-purged', upTo });
  }
}
