/**
 * Runs the placement functions and the catalogue's state machine alone, without any host, and prints how even the result
 * is and what it costs. Usage: `npm run bench:placement -w zlayer-groups -- [hosts] [groups]`.
 */

import { serialize } from 'node:v8';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { applyToCatalogue, type CatalogueRequest, initialCatalogue } from '../../src/catalogue-state.ts';
import { type ClusterLayout, type HostView, place, planBalance, planRepair } from '../../src/placement.ts';

const [hostCount = 100, groupCount = 1_000_000] = process.argv.slice(2).map(Number);
const REPLICATION_FACTOR = 3;
const ZONE_COUNT = 5;

if (
  !(Number.isInteger(hostCount) && hostCount > REPLICATION_FACTOR && Number.isInteger(groupCount) && groupCount > 0)
) {
  throw new RangeError(`expected more than ${REPLICATION_FACTOR} hosts, and a positive number of groups`);
}

const state = initialCatalogue();
const random = new SeededRandom(1);

function apply(request: CatalogueRequest): void {
  // Safe: the requests used here read only the index.
  const response = applyToCatalogue(state, request, { logId: { term: 1, index: state.index + 1 } } as never);
  if (response !== 'done') {
    throw new Error(`the catalogue answered '${request.type}' with '${response}'`);
  }
}

function register(id: number): void {
  const host = { id, instanceId: `${id}`, storeId: `${id}`, zone: `zone ${id % ZONE_COUNT}`, kinds: ['tenant'] };
  apply({ type: 'register', host, replaces: null, clusterId: null });
}

function views(): HostView[] {
  return [...state.hosts.values()].map(({ id, zone, since, kinds, isDraining }) => {
    const replicaCount = state.replicaCounts.get(id) ?? 0;
    return { id, zone, since, kinds, isDraining, replicaCount, seemsReachable: true, hasSpace: true, isAvoided: false };
  });
}

function currentLayout(): ClusterLayout {
  const sorted = views().sort((a, b) => a.replicaCount - b.replicaCount);
  return { hosts: new Map(sorted.map((view) => [view.id, view])), replicationFactor: REPLICATION_FACTOR };
}

function create(): string {
  for (let key = 0; key < groupCount; key += 1) {
    const hosts = place(views(), REPLICATION_FACTOR, random);
    apply({ type: 'create', kind: 'tenant', key: `tenant-${key}`, hosts, maxGroups: groupCount });
  }
  return `${groupCount} writes`;
}

/** One pass of the mover, in which every move succeeds at once. */
function move(): string {
  let count = 0;
  let layout = currentLayout();
  for (const planner of [planRepair, planBalance]) {
    for (const record of state.groups.values()) {
      const plan = planner(record, layout);
      if (plan !== null) {
        const { id, settledIndex } = record;
        apply({ type: 'begin-move', id, settledIndex, ...plan });
        const voters = state.groups.get(id)?.replicas.filter(({ host }) => host !== plan.from) ?? [];
        apply({ type: 'end-move', id, index: state.index, voters });
        layout = currentLayout();
        count += 1;
      }
    }
  }
  return `${count} moves`;
}

function report(step: string, run: () => string): void {
  globalThis.gc?.();
  const before = process.cpuUsage();
  const result = run();
  const { user, system } = process.cpuUsage(before);
  const counts = [...state.replicaCounts.values()];
  let crowdedCount = 0;
  for (const { replicas } of state.groups.values()) {
    crowdedCount += new Set(replicas.map(({ host }) => host % ZONE_COUNT)).size < REPLICATION_FACTOR ? 1 : 0;
  }
  const spread = `${Math.min(...counts)} to ${Math.max(...counts)} replicas per host`;
  const cpu = `${((user + system) / 1e6).toFixed(1)} s of CPU`;
  console.log(`${step}: ${result}, ${cpu}, ${spread}, ${crowdedCount} groups with two replicas in a zone`);
}

function heapBytes(): number {
  globalThis.gc?.();
  return process.memoryUsage().heapUsed;
}

for (let id = 1; id <= hostCount; id += 1) {
  register(id);
}
const emptyBytes = heapBytes();
report('create', create);
const perGroup = (bytes: number): number => Math.round(bytes / groupCount);
console.log(
  `per group: ${perGroup(heapBytes() - emptyBytes)} B of heap, ${perGroup(serialize(state).length)} B serialized`,
);
report('nothing to do', move);
register(hostCount + 1);
report('add a host', move);
apply({ type: 'drain', host: 1, isDraining: true, hostsIndex: state.hostsIndex });
report('drain a host', move);
