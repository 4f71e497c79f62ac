/**
 * Finds the replicas that still need code of an earlier release of the application, such as an old request version. The
 * search reads only memory, and wakes no replica.
 */

import { MembershipError, type NodeId, StorageError } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { Timers } from 'zlayer-consensus/ports';
import { Deadline, schema as is, sleep } from 'zlayer-consensus/toolkit';
import { askHost } from '../catalogue/ask-host.ts';
import type { Catalogue } from '../catalogue/catalogue.ts';
import {
  type CatalogueState,
  type GroupRecord,
  type HostInfo,
  replicaIdOf,
  unsupportedMessage,
} from '../catalogue/catalogue-state.ts';
import { labelOf } from '../catalogue/names.ts';
import { type OwnStores, replicaIn } from '../catalogue/own-stores.ts';
import { inSteps } from '../catalogue/scan.ts';
import type { GroupSummary, SharedLog } from '../log/shared-log.ts';
import { bodyOf, type RemoteMethod } from '../replicas/remote-method.ts';
import type { Replicas } from '../replicas/replicas.ts';
import { isStoredReplica } from '../replicas/shared-network.ts';

export interface ReleasesDeps {
  readonly node: NodeHandle;
  readonly log: SharedLog;
  readonly catalogue: Catalogue;
  readonly replicas: Replicas;
}

/** The remote method that returns a host's part of `Releases.listPending`. */
export const PENDING_UPGRADES: RemoteMethod<number, readonly number[]> = {
  name: 'pending-upgrades',
  request: bodyOf(is.counter),
  response: bodyOf(is.array(is.counter)),
};

/** The replicas of one host that need an older request version than the one that the cluster has activated. */
export interface Outdated {
  readonly replicaCount: number;
  /**
   * The sum of `1 / replicas.length` over the groups of these replicas. Adding it up over all hosts counts each group
   * at most once.
   */
  readonly groupShare: number;
}

/** The maximum number of group IDs in one response, which keeps the response below 100 kB. */
const PAGE_IDS_MAX = 10_000;

interface Stored {
  readonly record: GroupRecord;
  readonly summary: GroupSummary;
}

/** The stored data of a host. */
export interface HostData {
  readonly timers: Timers;
  readonly log: SharedLog;
  readonly state: () => CatalogueState;
  readonly own: OwnStores;
}

/** @throws StorageError if a version is active that is newer than this release supports */
export function checkActiveVersions(state: CatalogueState, versions: HostInfo['versions']): void {
  for (const supported of versions) {
    const active = state.versions.get(supported.kind) ?? 1;
    if (supported.max < active) {
      throw new StorageError(unsupportedMessage(supported, active));
    }
  }
}

/** @throws StorageError if a replica on this host needs an older version than the `versions.min` of its kind */
export async function checkReplicaVersions(data: HostData, versions: HostInfo['versions']): Promise<void> {
  for (const { kind, min } of versions.filter((each) => each.min > 1)) {
    const tooOld = await findReplicas(data, ({ record, summary }) => record.kind === kind && summary.version < min);
    if (tooOld[0] !== undefined) {
      throw new StorageError(
        `host ${data.own.id} does not start, because ${tooOld.length} of its replicas, such as ` +
          `${labelOf(tooOld[0])}, need a request version below versions.min (${min}). They are unchanged. Run a ` +
          'release with both versions on all hosts, and then `zlayer-consensus groups upgrade`',
      );
    }
  }
}

async function findReplicas(data: HostData, matches: (stored: Stored) => boolean, after = 0): Promise<GroupRecord[]> {
  const { timers, log, state } = data;
  const found: GroupRecord[] = [];
  for await (const ids of inSteps(log.groups(), timers)) {
    const records = ids.filter((id) => id > after).flatMap((id) => state().groups.get(id) ?? []);
    for (const record of records) {
      const own = replicaIn(state(), data.own, record);
      const summary = log.summary(record.id);
      const isUsable =
        own !== undefined && own.isCorrupt !== true && isStoredReplica(summary, replicaIdOf(record, own));
      if (isUsable && matches({ record, summary })) {
        found.push(record);
      }
    }
  }
  return found;
}

export class Releases {
  readonly #deps: ReleasesDeps;

  constructor(deps: ReleasesDeps) {
    this.#deps = deps;
  }

  async countOutdated(): Promise<Outdated> {
    const hasVersions = [...this.#deps.catalogue.state.versions.values()].some((version) => version > 1);
    const records = hasVersions ? await this.#find((stored) => this.#isOutdated(stored)) : [];
    const groupShare = records.reduce((sum, { replicas }) => sum + 1 / replicas.length, 0);
    return { replicaCount: records.length, groupShare };
  }

  /**
   * Returns a sorted page of the IDs, above `after`, of the groups that an upgrade must wake. Each such group has a
   * replica that is on an old request version, or a replica that a crash has left with requests to replay.
   * @throws MembershipError if a host does not respond, or if no group is pending and the hosts support different
   * versions
   */
  async listPending(after: number, deadline: Deadline): Promise<number[]> {
    const { catalogue } = this.#deps;
    await catalogue.sync(deadline);
    const isRolloutIncomplete = rolloutProblem(catalogue.state) !== null;
    const hosts = [...catalogue.state.replicaCounts.keys()].filter((host) => catalogue.isMember(host));
    const pages = await Promise.all(hosts.map((host) => this.#fetchPending(host, after, deadline)));
    // Suppose that A runs the new release and B the old one, and a crash has left a replica on B with requests to
    // replay. Waking it lets the old release replay them and save the state. So an incomplete rollout is an error only
    // if no group is pending.
    if (isRolloutIncomplete && after === 0 && pages.flat().length === 0) {
      await this.#waitForRollout(deadline);
      return await this.listPending(after, deadline);
    }
    return firstPage(pages.flat());
  }

  /** Returns this host's part of `listPending`. */
  async ownPending(after: number): Promise<readonly number[]> {
    const { catalogue, replicas } = this.#deps;
    // Updates the local copy of the catalogue first. With an old active version, outdated replicas would seem current.
    await catalogue.sync(catalogue.newDeadline());
    const isPending = (stored: Stored): boolean =>
      this.#isOutdated(stored) || (stored.summary.needsReplay && !replicas.awake.has(stored.record.id));
    return firstPage((await this.#find(isPending, after)).map(({ id }) => id));
  }

  /**
   * Waits until all hosts support the same highest version of each kind, and throws after half of the remaining time.
   * Until then the new version is not active, so an upgrade would report success without upgrading anything. Waiting
   * helps if the last host with the old release has just been restarted or removed.
   */
  async #waitForRollout({ signal, remainingMs }: Deadline): Promise<void> {
    const { catalogue, node } = this.#deps;
    const { clock, timers, config } = node.env;
    const deadline = new Deadline(clock, { signal }, Math.max(1, Math.floor(remainingMs / 2)));
    for (;;) {
      const problem = rolloutProblem(catalogue.state);
      if (problem === null) {
        return;
      }
      if (deadline.remainingMs <= 0) {
        throw new MembershipError(
          `all replicas are saved, but none was upgraded: ${problem}; deploy the new release there`,
        );
      }
      await sleep(timers, config.heartbeatIntervalMs, signal);
    }
  }

  /**
   * Fetches a page of pending group IDs from a host. Retries for half of the remaining time, because the host may still
   * be starting after the deployment.
   */
  async #fetchPending(host: NodeId, after: number, { signal, remainingMs }: Deadline): Promise<readonly number[]> {
    const { nodeId, clock, timers, config } = this.#deps.node.env;
    const deadline = new Deadline(clock, { signal }, Math.max(1, Math.floor(remainingMs / 2)));
    do {
      const call = { request: after, timeoutMs: deadline.rest.timeoutMs };
      const ids = await (host === nodeId ? this.ownPending(after) : askHost(this.#deps, host, PENDING_UPGRADES, call));
      if (ids !== null) {
        return ids;
      }
      await sleep(timers, config.heartbeatIntervalMs, signal);
    } while (deadline.remainingMs > 0);
    throw new MembershipError(`an upgrade needs all hosts: start or remove host ${host}`);
  }

  #isOutdated({ record, summary }: Stored): boolean {
    return summary.version < this.#deps.catalogue.activeVersion(record.kind);
  }

  /**
   * Returns the groups whose local replica matches. Corrupt and removed replicas are skipped, as no release needs to
   * run them.
   */
  #find(matches: (stored: Stored) => boolean, after = 0): Promise<GroupRecord[]> {
    const { node, log, catalogue } = this.#deps;
    const own = { id: node.env.nodeId, instanceId: node.identity.instanceId, storeId: log.instanceId };
    return findReplicas({ timers: node.env.timers, log, state: () => catalogue.state, own }, matches, after);
  }
}

/** Names a host that supports a lower version of a kind than another host; `null` if there is none. */
function rolloutProblem({ hosts }: CatalogueState): string | null {
  const supported = [...hosts.values()].flatMap(({ id, versions }) => versions.map((range) => ({ id, ...range })));
  const highest = new Map<string, number>();
  for (const { kind, max } of supported) {
    highest.set(kind, Math.max(highest.get(kind) ?? max, max));
  }
  const behind = supported.find(({ kind, max }) => max !== highest.get(kind));
  return behind === undefined ? null : `host ${behind.id} supports '${behind.kind}' only up to version ${behind.max}`;
}

function firstPage(ids: readonly number[]): number[] {
  return [...new Set(ids)].sort((a, b) => a - b).slice(0, PAGE_IDS_MAX);
}
