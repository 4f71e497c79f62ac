/** A process that holds a lock indefinitely, with a TTL longer than any test, and reports the acquisition. */
import { stopOnSignals } from 'zlayer-consensus';
import { startCoordination } from '../../src/start-coordination.ts';

process.on('disconnect', () => process.exit());
const [number, ...peers] = process.argv.slice(2);
const id = Number(number);
const keys = await startCoordination({ id, address: peers[id - 1] ?? '', peers, directory: null });
stopOnSignals(keys);
await keys.leaderTask('lock', { ttlMs: 3_600_000 }, async ({ signal }) => {
  process.send?.('held');
  await new Promise((resolve) => signal.addEventListener('abort', resolve));
});
