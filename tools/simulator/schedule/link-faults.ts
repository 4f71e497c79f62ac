/** The faults of the network. */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { LinkRule } from '../../../packages/testing/src/simulated/network/link.ts';
import type { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import type { FaultAction } from './fault-item.ts';
import { findTargets, selectLinks, type Targets } from './targets.ts';

/** Starts the fault, and returns a function that ends it. */
export function startLinkFault(
  cluster: Targets & { readonly network: VirtualNetwork },
  action: Extract<FaultAction, { type: 'link' | 'partition' | 'flap' }>,
  random: SeededRandom,
): () => void {
  const { network } = cluster;
  if (action.type === 'partition') {
    const ids = findTargets(cluster, action.side, random);
    const applies = (from: NodeId, to: NodeId): boolean =>
      ids.has(from) ? !ids.has(to) : ids.has(to) && !action.isOneWay;
    return network.add({ applies, condition: { isCut: true } });
  }
  const applies = selectLinks(cluster, action.links, random);
  if (action.type === 'link') {
    return network.add({ applies, condition: action.condition });
  }
  return flapLinks(network, { applies, condition: { isCut: true } }, () => random.between(0.5, 1.5) * action.periodMs);
}

/**
 * Alternately applies and removes the rule, starting now. Returns a function that stops this and removes the rule.
 * @param nextMs - Draws the time until the links next change state.
 */
function flapLinks(network: VirtualNetwork, rule: LinkRule, nextMs: () => number): () => void {
  let restore: (() => void) | null = null;
  let isOver = false;
  const toggle = (): void => {
    if (isOver) {
      return;
    }
    if (restore === null) {
      restore = network.add(rule);
    } else {
      restore();
      restore = null;
    }
    network.timeline.after(nextMs(), toggle);
  };
  toggle();
  return () => {
    isOver = true;
    restore?.();
  };
}
