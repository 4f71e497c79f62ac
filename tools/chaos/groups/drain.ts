import { outcomeOf } from '../nemesis/membership-faults.ts';
import { inOrder, type Nemesis, names } from '../nemesis/nemesis.ts';

/** The host stays drained until the next one is, so that the other faults often interrupt moves. */
export const drain: Nemesis = async (fault, { cluster }) => {
  const [victim, ...others] = await inOrder(cluster, fault, false);
  const caller = others.find(({ isUp }) => isUp);
  if (victim === undefined || caller === undefined) {
    return null;
  }
  const outcome = await outcomeOf(() => cluster.call(caller, 'drain', { nodeId: victim.nodeId }));
  return { what: `drain ${names([victim])}: ${outcome}`, end: async () => undefined };
};
