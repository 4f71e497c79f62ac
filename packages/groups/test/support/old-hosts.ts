/** Makes some hosts look like the previous release. */
import type { NodeId } from 'zlayer-consensus';
import { withOldPeers } from '../../../consensus/test/support/cluster-versions.ts';
import { SimTransport, type SimTransportDeps } from '../../../testing/src/simulated/network/sim-transport.ts';

/**
 * Returns the option `makeTransport` of `TestHosts`. A host never seems old to itself, so `old` must not contain host 1,
 * which creates the catalogue, and needs two hosts, of which one may lead.
 */
export function besideOldHosts(old: ReadonlySet<NodeId>): (deps: SimTransportDeps) => SimTransport {
  return (deps) => withOldPeers(new SimTransport(deps), old);
}
