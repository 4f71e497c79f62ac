/** `compact`: makes the file of a stopped node's state in LMDB small again. */

import { join } from 'node:path';
import type { Command } from 'commander';
import { inspectStorage } from 'zlayer-consensus/offline';
import { type Context, loadLmdb } from '../context.ts';
import { formatSize } from '../format.ts';
import { parseText } from '../options.ts';

const COMPACT_HELP = `After a mass deletion, returns the free pages of a state in LMDB to the file system. Stop the node, and run the command as the node's user. In a cluster, compact one node at a time.

Copies the rows into a new file, which needs free space for them, and then replaces the old file. If the command fails or is interrupted, the node starts with the same state.`;

export function addCompactCommand(program: Command, context: Context): void {
  program
    .command('compact')
    .summary("shrink the file of a stopped node's state in LMDB")
    .description(COMPACT_HELP)
    .argument('<directory>', 'the data directory of the stopped node', parseText)
    .action(async (directory: string) => {
      // This refuses anything but a data directory in a format that this release knows.
      await inspectStorage({ directory, ...context.offline });
      const state = join(directory, 'state');
      const { compactState } = await loadLmdb(state);
      const report = await compactState({ directory: state, signal: context.offline.signal });
      context.finish(
        report,
        () => `${state}: compacted from ${formatSize(report.bytesBefore)} to ${formatSize(report.bytesAfter)}`,
      );
    });
}
