/** Replaces this node's database file with a copy from another member. The server side is in donor.ts. */

import {
  type ConsensusConfig,
  type Logger,
  type LogIndex,
  type Membership,
  type NodeId,
  SnapshotError,
} from 'zlayer-consensus';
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

/** The way to one other member. */
export interface DonorConnection {
  /** Names the member in log lines and errors. */
  readonly name: string;
  /** Calls the member's `Donor`, once. */
  call(
    request: CopyRequest & Requester,
    limit: { readonly signal: AbortSignal; readonly timeoutMs: number },
  ): Promise<unknown>;
  close?(): Promise<void>;
}

export interface FetcherDeps {
  readonly config: Pick<ConsensusConfig, 'rpcTimeoutMs' | 'storageTimeoutMs'>;
  /** They are closed when the attempt ends. */
  readonly donors: readonly DonorConnection[];
  readonly file: RemoteFile;
  readonly requester: Requester;
  readonly logger: Logger;
  /** Called before the transfer starts. The file may be replaced at any time afterwards. */
  readonly onBegin: () => void;
  readonly signal: AbortSignal;
}

/** One attempt to fetch a copy. */
export class Fetcher {
  readonly #deps: FetcherDeps;

  constructor(deps: FetcherDeps) {
    this.#deps = deps;
  }

  /** @throws SnapshotError if no member can serve `target`; or the error that interrupted the transfer */
  async fetch(target: CopyTarget): Promise<void> {
    try {
      const donor = await this.#findDonor(target);
      const { copyId, applied } = await this.#request<CopyStart>(donor, { type: 'begin/1', atLeast: target.atLeast });
      this.#deps.onBegin();
      await this.#deps.file.restore(decodeAppliedState(applied), this.#read(donor, copyId));
    } finally {
      await Promise.all(this.#deps.donors.map((donor) => donor.close?.()));
    }
  }

  async #findDonor({ atLeast, membership, needsMajority }: CopyTarget): Promise<DonorConnection> {
    const ready = new Set<NodeId>();
    const hasMajority = (ids: readonly NodeId[]): boolean => 2 * ids.filter((id) => ready.has(id)).length > ids.length;
    const probes = this.#deps.donors.map(async (donor) => {
      ready.add(await this.#request<NodeId>(donor, { type: 'probe/1', atLeast }));
      if (needsMajority && !membership.configs.every(hasMajority)) {
        throw new SnapshotError(`no majority is known to agree with ${donor.name}`);
      }
      return donor;
    });
    return await Promise.any(probes).catch(({ errors }: AggregateError) => {
      throw new SnapshotError(errors.map(({ message }) => message).join('; ') || 'there is no other node');
    });
  }

  async *#read(donor: DonorConnection, copyId: string): AsyncGenerator<Uint8Array, void> {
    const { file, logger } = this.#deps;
    let [pages, sentPages] = [0, 0];
    for (let number = 0; ; number += 1) {
      const own = await file.readPages(1 + number * CHUNK_PAGES, CHUNK_PAGES);
      const request = { type: 'chunk/1', copyId, number, digests: digestPages(own) } as const;
      const changed = await this.#request<ChangedPages>(donor, request);
      if (changed.length === 0) {
        logger.info(
          { pages, sentPages },
          `copied the database from ${donor.name}: ${sentPages} of ${pages} pages differed`,
        );
        return;
      }
      pages += changed.length;
      sentPages += changed.filter((page) => page !== null).length;
      yield mergePages(own, changed);
    }
  }

  async #request<T>(donor: DonorConnection, request: CopyRequest): Promise<T> {
    const { config, requester, signal } = this.#deps;
    // Once a copy has begun, it is cheaper to wait for a donor with a blocked event loop than to start over.
    const timeoutMs = request.type === 'chunk/1' ? config.storageTimeoutMs : config.rpcTimeoutMs;
    // Safe: the callers name the response of `Donor.handle` to their request.
    return (await donor.call({ ...request, ...requester }, { signal, timeoutMs })) as T;
  }
}
