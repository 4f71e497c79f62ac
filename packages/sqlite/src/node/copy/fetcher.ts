/** Replaces this node's database file with a copy from another member. The server side is in donor.ts. */

import { type ConsensusConfig, type Logger, type LogIndex, type Membership, SnapshotError } from 'zlayer-consensus';
import { CHECKSUM_BYTES } from '../../file/page-checksums.ts';
import { CHUNK_PAGES } from '../../file/scrub.ts';
import { decodeAppliedState } from '../../replica/state-machine/entries.ts';
import type { RemoteFile } from '../thread/remote-file.ts';
import {
  type ChangedPages,
  type CopyRequest,
  type CopyStart,
  digestPages,
  mergePages,
  type Requester,
} from './donor.ts';

export interface CopyTarget {
  readonly atLeast: LogIndex;
  readonly membership: Membership;
}

/** A connection to one other member. */
export interface DonorConnection {
  /** Names the member in log lines and errors. */
  readonly name: string;
  /** Calls the member's `Donor`, without retries. */
  call(
    request: CopyRequest & Requester,
    limit: { readonly signal: AbortSignal; readonly timeoutMs: number },
  ): Promise<unknown>;
  close?(): Promise<void>;
}

export interface FetcherDeps {
  readonly config: Pick<ConsensusConfig, 'rpcTimeoutMs' | 'storageTimeoutMs'>;
  /** Connections to the members that may serve a copy. They are closed when the attempt ends. */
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

  /**
   * Tries the members until one has served a copy that matches its checksum.
   * @throws SnapshotError with the reason for each member, if no member could serve a copy
   */
  async fetch({ atLeast }: CopyTarget): Promise<void> {
    const { donors, file, logger, onBegin, signal } = this.#deps;
    const failures = new Map<DonorConnection, unknown>();
    try {
      for (;;) {
        const donor = await this.#findDonor(atLeast, failures);
        try {
          const { copyId, applied } = await this.#request<CopyStart>(donor, { type: 'begin/1', atLeast });
          onBegin();
          return await file.restore(decodeAppliedState(applied), this.#read(donor, copyId));
        } catch (error) {
          signal.throwIfAborted();
          logger.warn({}, `failed to copy the database from ${donor.name}: ${error}`);
          failures.set(donor, error);
        }
      }
    } finally {
      await Promise.all(donors.map((donor) => donor.close?.()));
    }
  }

  async #findDonor(atLeast: LogIndex, failures: ReadonlyMap<DonorConnection, unknown>): Promise<DonorConnection> {
    const probes = this.#deps.donors.map(async (donor) => {
      if (failures.has(donor)) {
        throw failures.get(donor);
      }
      await this.#request(donor, { type: 'probe/1', atLeast });
      return donor;
    });
    return await Promise.any(probes).catch(({ errors }: AggregateError) => {
      const reasons = errors.map(({ message }) => message).join('; ');
      throw new SnapshotError(reasons === '' ? 'there is no other node' : reasons);
    });
  }

  async *#read(donor: DonorConnection, copyId: string): AsyncGenerator<Uint8Array, void> {
    const { file, logger } = this.#deps;
    let pages = 0;
    let sentPages = 0;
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
      // The checksum at the end of a copy is not a page.
      pages += changed.filter((page) => page?.byteLength !== CHECKSUM_BYTES).length;
      sentPages += changed.filter((page) => page !== null && page.byteLength !== CHECKSUM_BYTES).length;
      yield mergePages(own, changed);
    }
  }

  async #request<T>(donor: DonorConnection, request: CopyRequest): Promise<T> {
    const { config, requester, signal } = this.#deps;
    // Once a copy has begun, it is cheaper to wait for a donor with a blocked event loop than to start over.
    const timeoutMs = request.type === 'chunk/1' ? config.storageTimeoutMs : config.rpcTimeoutMs;
    // Safe: each caller sets `T` to the type that `Donor.handle` returns for its request.
    return (await donor.call({ ...request, ...requester }, { signal, timeoutMs })) as T;
  }
}
