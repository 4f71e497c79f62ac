/** The release that each simulated host starts with, and the rules for the active version. */

import type { RequestVersions } from '../../../packages/consensus/src/base/ports/state-machine.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { CatalogueState } from '../../../packages/groups/src/catalogue/catalogue-state.ts';
import type { GroupKinds, SimKinds } from './group-kinds.ts';

export type Release = 'old' | 'both' | 'new';

const VERSIONS: Readonly<Record<Release, RequestVersions>> = {
  old: { min: 1, max: 1 },
  both: { min: 1, max: 2 },
  new: { min: 2, max: 2 },
};

export class HostReleases {
  /** The hosts that have been given another release than the first. */
  readonly installed: Map<NodeId, Release> = new Map();
  /** While this is true, the hosts that start get a migration that throws for half of the lists. */
  hasFaultyMigration = false;
  readonly #first: Release;
  readonly #kinds: GroupKinds;
  readonly #onViolation: (property: string, message: string) => void;
  #catalogueIndex = 0;
  #version = 1;

  constructor(first: Release, kinds: GroupKinds, onViolation: (property: string, message: string) => void) {
    this.#first = first;
    this.#kinds = kinds;
    this.#onViolation = onViolation;
  }

  kindsOf(id: NodeId): SimKinds {
    return this.#kinds.release(VERSIONS[this.installed.get(id) ?? this.#first], this.hasFaultyMigration);
  }

  /** True if the error refuses the old release during a deployment. The host then starts with the next one. */
  handleRefusal(id: NodeId, error: unknown): boolean {
    const isRefusal = this.installed.size > 0 && String(error).includes('start a release that supports version 2');
    if (isRefusal) {
      this.installed.set(id, 'both');
    }
    return isRefusal;
  }

  /** Call it for every host's copy of the catalogue. */
  observe({ index, versions, hosts, groups }: CatalogueState): void {
    const version = versions.get('list');
    if (index <= this.#catalogueIndex || version === undefined) {
      return;
    }
    const registered = [...hosts.values()].flatMap((host) => host.versions.filter(({ kind }) => kind === 'list'));
    const common = Math.min(...registered.map(({ max }) => max));
    if (version < this.#version || version !== common) {
      this.#onViolation('versions', `version ${version} follows ${this.#version}, and all hosts support ${common}`);
    }
    this.#catalogueIndex = index;
    this.#version = version;
    for (const { id, firstVersion } of groups.values()) {
      this.#kinds.firstVersions.set(id, firstVersion);
    }
  }
}
