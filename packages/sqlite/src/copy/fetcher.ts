/** Replaces this node's file by a copy of another member's: the other end of donor.ts. */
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
import { PAGE_BYTES } from '../database-file.ts';
import { PIECE_BYTES } from '../frozen-file.ts';
import { decodeAppliedState } from '../state-machine/applied-state-bytes.ts';
import type { RemoteFile } from '../thread/remote-file.ts';
import type { Asker, BegunCopy, Question } from './donor.ts';
import { type ChangedPages, digestPages, mergePages } from './page-digests.ts';

const PIECE_PAGES = PIECE_BYTES / PAGE_BYTES;

export interface Wanted {
  readonly atLeast: LogIndex;
  readonly membership: Membership;
  /** Must a majority of the voters have got so far? Then they agree with one another, and this node is the odd one. */
  readonly needsMajority: boolean;
}

export interface FetcherParts {
  readonly options: CommonNodeOptions;
  readonly file: RemoteFile;
  readonly asker: Asker;
  readonly logger: Logger;
  /** From now on the file may be replaced. */
  readonly onBegin: () => void;
  readonly signal: AbortSignal;
}

/** For one attempt. With a client of its own, because the node has no network yet while it starts. */
export class Fetcher {
  readonly #parts: FetcherParts;
  readonly #clients = new Map<string, ConsensusClient>();

  constructor(parts: FetcherParts) {
    this.#parts = parts;
  }

  /** @throws SnapshotError when no node can give what is wanted; whatever ends the copy */
  async fetch(wanted: Wanted): Promise<void> {
    try {
      const address = await this.#findDonor(wanted);
      const { copyId, applied } = await this.#ask<BegunCopy>(address, { type: 'begin/1', atLeast: wanted.atLeast });
      this.#parts.onBegin();
      await this.#parts.file.restore(decodeAppliedState(applied), this.#read(address, copyId));
    } finally {
      await Promise.all([...this.#clients.values()].map((client) => client.close()));
    }
  }

  async #findDonor({ atLeast, membership, needsMajority }: Wanted): Promise<string> {
    const { peers, address: own } = this.#parts.options;
    const addresses = new Set([...peers, ...[...membership.nodes.values()].map(({ addr }) => addr)]);
    addresses.delete(own);
    const ready = new Set<NodeId>();
    const hasMajority = (ids: readonly NodeId[]): boolean => 2 * ids.filter((id) => ready.has(id)).length > ids.length;
    const probes = [...addresses].map(async (address) => {
      ready.add(await this.#ask<NodeId>(address, { type: 'probe/1', atLeast }));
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
    const { file, logger } = this.#parts;
    let [pages, sentPages] = [0, 0];
    for (let number = 0; ; number += 1) {
      const own = await file.readPages(1 + number * PIECE_PAGES, PIECE_PAGES);
      const question = { type: 'piece/1', copyId, number, digests: digestPages(own) } as const;
      const changed = await this.#ask<ChangedPages>(address, question);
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

  #ask<Answer>(address: string, question: Question): Promise<Answer> {
    const { options, asker, signal } = this.#parts;
    const { clusterName, rpcTimeoutMs, storageTimeoutMs } = resolveConfig(options.config);
    const token = 'authToken' in options && { authToken: options.authToken };
    const client =
      this.#clients.get(address) ??
      new ConsensusClient({ endpoints: [address], ...token, tls: options.tls, clusterName });
    this.#clients.set(address, client);
    // A copy that has begun is worth waiting for a donor whose application blocks.
    const timeoutMs = question.type === 'piece/1' ? storageTimeoutMs : rpcTimeoutMs;
    return client.ask<Answer>({ ...question, ...asker }, { address, signal, timeoutMs });
  }
}
