/** A node whose application blocks its event loop on request, and then reports the node's term and role. */
import { existsSync } from 'node:fs';
import { openDatabase } from '../../src/open-database.ts';

process.on('disconnect', () => process.exit());

const options = JSON.parse(process.argv[2] ?? '');
const database = await openDatabase(options);
const { node } = database;
const block = (milliseconds: number): unknown =>
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
process.on('message', async (milliseconds: number) => {
  // Apply all committed entries first, so that the node does not lag while it is blocked.
  await database.read(() => null);
  block(milliseconds);
  while (existsSync(`${options.directory}/stay-blocked`)) {
    block(10);
  }
  const { currentTerm, state } = node.metrics();
  process.send?.({ currentTerm, state });
});
process.send?.('open');
