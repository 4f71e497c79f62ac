/** Shared by all examples: starts node 1, 2 or 3 of a local cluster, selected by the first argument. */
import { type Coordination, startCoordination } from 'zlayer-coordination';

const [number, ...addresses] = process.argv.slice(2);
const peers = addresses.length > 0 ? addresses : ['127.0.0.1:9001', '127.0.0.1:9002', '127.0.0.1:9003'];

export const id: number = Number(number);
export const keys: Coordination = await startCoordination({
  id,
  address: peers[id - 1] ?? '',
  peers,
  directory: `data/node-${id}`,
});
