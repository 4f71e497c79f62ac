/** Gives the catalogue a second history, by reverting volumes. */

import type { NodeId } from 'zlayer-consensus';
import type { Kinds } from '../../src/index.ts';
import { groupClusterId } from '../../src/log/name-hash.ts';
import type { TestHosts } from './test-hosts.ts';

/** Copies of a host's two disks. Each function puts one back, once, while the host is down. */
export interface Volumes {
  readonly revertCatalogue: () => void;
  readonly revertGroups: () => void;
}

export function copyVolumes<Of extends Kinds>(hosts: TestHosts<Of>, id: NodeId): Volumes {
  const { catalogueDisk, groupsDisk } = hosts.machine(id);
  return { revertCatalogue: catalogueDisk.snapshot(), revertGroups: groupsDisk.snapshot() };
}

export async function stopAll<Of extends Kinds>(hosts: TestHosts<Of>): Promise<void> {
  await hosts.run(Promise.all(hosts.running.map((host) => host.shutdown())));
  for (const id of hosts.ids) {
    hosts.crash(id, false);
  }
}

/** Starts hosts, and waits until they have registered. */
export async function startAll<Of extends Kinds>(hosts: TestHosts<Of>, ids: readonly NodeId[]): Promise<void> {
  const started = await hosts.run(Promise.all(ids.map((id) => hosts.launch(id, {}, hosts.ids))));
  await hosts.until(() => started.every(({ parts }) => parts.catalogue.isRegistered), 'the registrations');
}

/** Makes the running hosts store no name hashes until they are restarted, like hosts at cluster version 6. */
export function storeAsVersion6<Of extends Kinds>(hosts: TestHosts<Of>): void {
  for (const { parts } of hosts.running) {
    const { node, log } = parts;
    const [propose, storage] = [node.propose.bind(node), log.storage.bind(log)];
    node.propose = ({ nameHash: _, ...request }, options) => propose(request, options);
    log.storage = (group, head, ...others) =>
      storage(group, { ...head, clusterId: groupClusterId(group, undefined) }, ...others);
    log.adoptNameHash = async () => undefined;
  }
}

/** Returns the IDs of the replicas that a host has saved in `replaced`, with their directories. */
export async function savedReplicas<Of extends Kinds>(hosts: TestHosts<Of>, id: NodeId): Promise<Map<number, string>> {
  const { backups } = hosts.host(id).parts.log;
  if (backups === undefined || !(await hosts.run(backups.fileSystem.exists(backups.directory)))) {
    return new Map();
  }
  const names = await hosts.run(backups.fileSystem.list(backups.directory));
  return new Map(names.map((name) => [Number.parseInt(name, 10), `${backups.directory}/${name}`]));
}
