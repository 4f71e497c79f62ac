/** Where the simulated nodes are: each on a machine of its own, named after its id. */
import type { NodeId } from 'zlayer-consensus';

/** `place`: whoever moves gets another one. */
export function addressOf(nodeId: NodeId, place: number = 1): string {
  return `n${nodeId}:${place}`;
}

/** `null` for an address where no machine can be. */
export function machineAt(addr: string): NodeId | null {
  const id = Number(/^n(\d+):\d+$/.exec(addr)?.[1]);
  return Number.isSafeInteger(id) ? id : null;
}
