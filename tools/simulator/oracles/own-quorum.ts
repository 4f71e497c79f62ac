/** Quorum arithmetic for the oracles. It does not use the core's, so that it cannot share a bug with the core. */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';

type Configs = readonly (readonly NodeId[])[];

/** True if the selected nodes are a majority of every voter set (§6). */
export function holdsQuorum(configs: Configs, holds: (id: NodeId) => boolean): boolean {
  return configs.length > 0 && configs.every((config) => 2 * config.filter(holds).length > config.length);
}

/** True if every quorum of `a` intersects every quorum of `b`. Enumerates all subsets. */
export function doQuorumsMeet(a: Configs, b: Configs): boolean {
  const ids = [...new Set([...a.flat(), ...b.flat()])];
  for (let bits = 0; bits < 2 ** ids.length; bits += 1) {
    const isIn = (id: NodeId): boolean => (bits & (1 << ids.indexOf(id))) !== 0;
    // If a set is a quorum of `a` and its complement is a quorum of `b`, those two quorums are disjoint.
    if (holdsQuorum(a, isIn) && holdsQuorum(b, (id) => !isIn(id))) {
      return false;
    }
  }
  return true;
}
