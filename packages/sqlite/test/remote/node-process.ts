/** A node that serves remote SQL, with the options in its argument. It answers each message with its Raft state. */
import { openDatabase } from '../../src/index.ts';
import { withStore } from '../backup/store-option.ts';
import { SILENT } from '../support/databases.ts';

process.on('disconnect', () => process.exit());
const options = JSON.parse(process.argv[2] ?? '');
const database = await openDatabase({
  ...(await withStore(options)),
  // These processes then need no compiled extension.
  remote: { ...options.remote, statementLimitMs: Number.POSITIVE_INFINITY },
  logger: { ...SILENT, error: console.error },
});
process.on('message', async () => process.send?.((await database.node.metrics()).state));
process.send?.('open');
