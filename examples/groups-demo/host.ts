/** One host of the demo. hosts.ts starts and kills it. */
import { startHost } from 'zlayer-groups';
import { kinds } from './shop.ts';

const [id = '', address = '', directory = '', ...peers] = process.argv.slice(2);
process.on('disconnect', () => process.exit());
await startHost({
  id: Number(id),
  address,
  peers,
  join: !peers.includes(address),
  directory,
  authToken: process.env['CLUSTER_TOKEN'] ?? '',
  kinds,
  // Shorter than the default, so that few groups are awake while thousands are being created.
  hibernateAfterMs: 2000,
});
process.send?.('ready');
