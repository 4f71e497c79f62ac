/** `compare`: which survivor to recover. */
import { compareStorages } from '../../offline/compare-storages.ts';
import type { ComparisonReport } from '../../offline/index.ts';
import { type Call, type Command, EXIT_CODES } from '../command.ts';
import { headedTable, indented, type Row } from '../layout.ts';
import { positionText } from '../values.ts';

export const compareCommand: Command = {
  name: 'compare',
  summary: 'name the survivor to recover, when a majority is permanently lost',
  usage: ['[options] DIRECTORY DIRECTORY...'],
  about: [
    'Looks at the data directories of all survivors, or at copies of them, and names the one whose data reaches furthest: the one to give to recover-quorum. A snapshot that a node received counts, also when its log ends long before.',
    'Changes nothing. Stop the nodes first: what a running one holds may change. Exit code 2 says that one is damaged.',
  ],
  options: [],
  run,
};

async function run({ args, work, print }: Call): Promise<number> {
  const report = await compareStorages({
    directories: args.several('the directories of the survivors'),
    ...work,
  });
  print(report, () => comparisonText(report));
  return report.storages.some(({ problem }) => problem !== null) ? EXIT_CODES.damaged : EXIT_CODES.ok;
}

function comparisonText({ storages, best }: ComparisonReport): string {
  const rows = storages.map(
    ({ identity, end, lastLogId, committed, directory, isInUse }): Row => [
      String(identity.nodeId),
      positionText(end),
      positionText(lastLogId),
      positionText(committed),
      isInUse ? `${directory} (in use: stop it, then compare again)` : directory,
    ],
  );
  const headings = ['node', 'reaches', 'log ends', 'committed', 'directory'];
  const problems = storages.flatMap(({ directory, problem }) =>
    problem === null ? [] : [`- ${directory}: ${problem}`],
  );
  const damaged = problems.length === 0 ? [] : [`Left out, though it may hold more:\n${problems.join('\n')}`];
  const incomplete = storages
    .filter(({ mayHaveLostEntries }) => mayHaveLostEntries)
    .map(({ identity }) => `Node ${identity.nodeId} may have lost entries that it acknowledged.`);
  return [indented(headedTable(headings, rows)), ...incomplete, ...damaged, adviceOf(best)].join('\n\n');
}

function adviceOf(best: ComparisonReport['best']): string {
  if (best === null) {
    return 'None of them can be recovered: restore a backup.';
  }
  const { directory, identity, end } = best;
  const command = `zlayer-consensus recover-quorum ${directory} --node-id ${identity.nodeId} --dry-run`;
  return `Take node ${identity.nodeId}, which reaches furthest (${positionText(end)}):\n${indented(command)}`;
}
