/** Replaces this node's database file with a copy from another member. The server side is in donor.ts. */

import {
  type CommonNodeOptions,
  type Logger,
  type LogIndex,
  type Membership,
  type NodeId,
  resolveConfig,
  SnapshotError,
} from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { PAGE_BYTES } from '../file/database-file.ts';
import { CHUNK_BYTES } from '../file/file-snapshot.ts';
import { decodeAppliedState } from '../state-machine/entries.ts';
import type { RemoteFile } from '../thread/remote-file.ts';
import {
  type ChangedPages,
  type CopyRequest,
  type CopyStart,
  digestPages,
  mergePages,
  type Requester,
} from './donor.ts';

const CHUNK_PAGES = CHUNK_BYTES / PAGE_BYTES;

export interface CopyTarget {
  readonly atLeast: LogIndex;
  readonly membership: Membership;
  /**
   * If true, a majority of the voters must have applied `atLeast`. That shows that they agree with each other, and that
   * this node is the one that diverged.
   */
  readonly needsMajority: boolean;
}

export interface FetcherDeps {
  readonly options: CommonNodeOptions;
  readonly file: RemoteFile;
  readonly requester: Requester;
  readonly logger: Logger;
  /** Called before the transfer starts. The file may be replaced at any time afterwards. */
  readonly onBegin: () => void;
  readonly signal: AbortSignal;
}

/** One attempt to fetch a copy. It uses its own clients, because a node that is still starting has no network yet. */
export class Fetcher {
  readonly #deps: FetcherDeps;
  readonly #clients = new Map<string, ConsensusClient>();

  constructor(deps: FetcherDeps) {
    this.#deps = deps;
  }

  /** @throws SnapshotError if no member can serve `target`; or the error that interrupted the transfer */
  async fetch(target: CopyTarget): Promise<void> {
    try {
      const address = await this.#findDonor(target);
      const { copyId, applied } = await this.#request<CopyStart>(address, { type: 'begin/1', atLeast: target.atLeast });
      this.#deps.onBegin();
      await this.#deps.file.restore(decodeAppliedState(applied), this.#read(address, copyId));
    } finally {
      await Promise.all([...this.#clients.values()].map((client) => client.close()));
    }
  }

  async #findDonor({ atLeast, membership, needsMajority }: CopyTarget): Promise<string> {
    const { peers, address: own } = this.#deps.options;
    const addresses = new Set([...peers, ...[...membership.nodes.values()].map(({ addr }) => addr)]);
    addresses.delete(own);
    const ready = new Set<NodeId>();
    const hasMajority = (ids: readonly NodeId[]): boolean => 2 * ids.filter((id) => ready.has(id)).length > ids.length;
    const probes = [...addresses].map(async (address) => {
      ready.add(await this.#request<NodeId>(address, { type: 'probe/1', atLeast }));
      if (needsMajority && !membership.configs.every(hasMajority)) {
        throw new SnapshotError(`no majority is known to agree with ${address}`);
      }
      return address;
    });
    return await Promise.any(probes).catch(({ errors }: AggregateError) => {
      throw new SnapshotError(errors.map(({ message }) => message).join('; ') || 'there is no other node');
    });
  }

  async *#read(address: string, copyId: string): AsyncGenerator<Uint8Array, void> {
    const { file, logger } = this.#deps;
    let [pages, sentPages] = [0, 0];
    for (let number = 0; ; number += 1) {
      const own = await file.readPages(1 + number * CHUNK_PAGES, CHUNK_PAGES);
      const request = { type: 'chunk/1', copyId, number, digests: digestPages(own) } as const;
      const changed = await this.#request<ChangedPages>(address, request);
      if (changed.length === 0) {
        logger.info(
          { pages, sentPages },
          `copied the database from ${address}: ${sentPages} of ${pages} pages differed`,
        );
        return;
      }
      pages += changed.length;
      sentPages += changed.filter((page) => page !== null).length;
      yield mergePages(own, changed);
    }
  }

  #request<T>(address: string, request: CopyRequest): Promise<T> {
    const { options, requester, signal } = this.#deps;
    const { clusterName, rpcTimeoutMs, storageTimeoutMs } = resolveConfig(options.config);
    const token = 'authToken' in options && { authToken: options.authToken };
    const client =
      this.#clients.get(address) ??
      new ConsensusClient({ endpoints: [address], ...token, tls: options.tls, clusterName });
    this.#clients.set(address, client);
    // Once a copy has begun, it is cheaper to wait for a donor with a blocked event loop than to start over.
    const timeoutMs = request.type === 'chunk/1' ? storageTimeoutMs : rpcTimeoutMs;
    return client.call<T>({ ...request, ...requester }, { address, signal, timeoutMs });
  }
}
