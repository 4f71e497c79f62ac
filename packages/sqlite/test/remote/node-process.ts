/** A node that serves remote SQL, with the options in its argument. It answers each message with its Raft state. */
import { openDatabase } from '../../src/index.ts';
import { withStore } from '../backup/store-option.ts';
import { SILENT } from '../support/databases.ts';

process.on('disconnect', () => process.exit());
const database = await openDatabase({
  ...(await withStore(JSON.parse(process.argv[2] ?? ''))),
  logger: { ...SILENT, error: console.error },
});
process.on('message', async () => process.send?.((await database.node.metrics()).state));
process.send?.('open');
