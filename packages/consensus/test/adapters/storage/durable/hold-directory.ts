/** Opens a data directory, notifies its parent, and holds the lock until it is killed. */
import { openDurableStorage } from '../../../../src/adapters/storage/data-directory.ts';

await openDurableStorage({ directory: process.argv[2] ?? '' });
process.send?.('held');
process.once('disconnect', () => process.exit());
