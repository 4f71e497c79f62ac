/** Resolves the targets of a fault to nodes and links, at the moment when the fault occurs. */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { LinkRule } from '../../../packages/testing/src/simulated/network/link.ts';
import type { LinkSelection, Target } from './fault-item.ts';

/** The nodes or hosts among which a fault chooses. */
export interface Targets<Node extends { readonly id: NodeId } = { readonly id: NodeId }> {
  has(id: NodeId): boolean;
  node(id: NodeId): Node;
  leader(): Node | null;
  upNodes(): readonly Node[];
}

export function selectLinks(cluster: Targets, links: LinkSelection, random: SeededRandom): LinkRule['applies'] {
  if (links.type === 'all') {
    return () => true;
  }
  if (links.type === 'between') {
    const a = findTarget(cluster, links.a, random)?.id ?? 0;
    const b = findTarget(cluster, links.b, random)?.id ?? 0;
    return (from, to) => (from === a && to === b) || (from === b && to === a);
  }
  const ids = findTargets(cluster, links.targets, random);
  if (links.type === 'from') {
    return (from) => ids.has(from);
  }
  if (links.type === 'to') {
    return (_from, to) => ids.has(to);
  }
  return (from, to) => ids.has(from) || ids.has(to);
}

export function findTargets(cluster: Targets, targets: readonly Target[], random: SeededRandom): ReadonlySet<NodeId> {
  return new Set(targets.flatMap((target) => findTarget(cluster, target, random)?.id ?? []));
}

export function findTarget<Node extends { readonly id: NodeId }>(
  cluster: Targets<Node>,
  target: Target,
  random: SeededRandom,
): Node | null {
  if (typeof target === 'number') {
    return cluster.has(target) ? cluster.node(target) : null;
  }
  const leader = cluster.leader();
  if (target === 'leader') {
    return leader;
  }
  const others = cluster.upNodes().filter((node) => target === 'any' || node !== leader);
  return others.length === 0 ? null : random.pick(others);
}
