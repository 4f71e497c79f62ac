/** `backup`: a data directory in one file. */
import { type BackupIntoOptions, backupInto } from '../../offline/backup-into.ts';
import { backupStorage } from '../../offline/backup-storage.ts';
import type { BackupReport } from '../../offline/index.ts';
import { inspectBackup } from '../../offline/inspect-backup.ts';
import { systemTimers } from '../../system/system-ports.ts';
import { UsageError } from '../arguments.ts';
import { backupText, headerText } from '../backup-text.ts';
import { CLUSTER_OPTIONS, ClusterClient } from '../cluster-client.ts';
import { type Call, type Command, EXIT_CODES } from '../command.ts';
import { countOf } from '../layout.ts';
import { sizeText } from '../values.ts';

const DAY_MS = 24 * 60 * 60_000;

/** How long a node gets to receive the cluster's commit index and write it to its disk. */
const LAG_MS_MAX = 1000;

export const backupCommand: Command = {
  name: 'backup',
  summary: 'write the committed data of a directory to one file',
  usage: ['[options] DIRECTORY --to FILE', 'DIRECTORY --into FOLDER [--keep N] [--keep-days N]', '--verify FILE'],
  about: [
    'Copies the newest sound snapshot and the committed entries behind it. Works while a node runs on the directory, and does not hold it up. The file gets its name when all of it is on the disk; one that exists is not overwritten.',
    'With --into, for a timer: the file is named after the time and read again. Older backups are deleted only if --url confirms that the new one is current.',
    'With --url, the backup must belong to that cluster and include everything that it had committed a second earlier. Otherwise the backup is discarded, nothing is deleted, and the exit code is 1.',
    'The backup ends with the last entry that is known to be committed. A node that was shut down has noted all of them; a running one is a few behind: have it build a snapshot first (trigger().snapshot()) when the newest writes matter.',
  ],
  options: [
    { name: 'to', value: 'FILE', text: 'the file to write' },
    { name: 'into', value: 'FOLDER', text: 'where one backup after the other is written; each node needs its own' },
    { name: 'keep', value: 'N', text: 'with --into and --url: how many backups to keep (7)' },
    { name: 'keep-days', value: 'N', text: 'with --into and --url: also keep those younger than N days (0)' },
    {
      name: 'restore-in',
      value: 'DIRECTORY',
      text: 'with --into: restore it there, as a proof, and remove that again',
    },
    { name: 'to-index', value: 'INDEX', text: 'reach back, so that it can be restored to this entry' },
    { name: 'dry-run', value: null, text: 'write nothing, say what would be written' },
    { name: 'verify', value: 'FILE', text: 'read and check a backup instead of making one' },
    ...CLUSTER_OPTIONS,
  ],
  run,
};

async function run({ args, work, print }: Call): Promise<number> {
  if (!args.has('into') && CLUSTER_OPTIONS.some(({ name }) => args.has(name))) {
    throw new UsageError('--url and its credentials require --into');
  }
  const verified = args.text('verify');
  if (verified !== undefined) {
    if (['to', 'to-index', 'dry-run', 'into', 'keep', 'keep-days', 'restore-in'].some((name) => args.has(name))) {
      throw new UsageError('--verify goes with no other option');
    }
    const content = await inspectBackup({ file: verified, ...work });
    print(content, () => backupText(content));
    return EXIT_CODES.ok;
  }
  const directory = args.only('the directory to back up');
  const folder = args.text('into');
  if (folder !== undefined) {
    return await backUpInto({ args, work, print }, directory, folder);
  }
  const file = args.required('to', 'the file to write');
  const isDryRun = args.has('dry-run');
  const toIndex = args.integer('to-index', 1);
  const report = await backupStorage({ directory, file, toIndex, isDryRun, ...work });
  print({ ...report, isDryRun }, () => reportText(report, isDryRun));
  return EXIT_CODES.ok;
}

async function backUpInto(
  { args, work, print }: Pick<Call, 'args' | 'work' | 'print'>,
  directory: string,
  folder: string,
): Promise<number> {
  if (['to', 'to-index', 'dry-run'].some((name) => args.has(name))) {
    throw new UsageError('--into goes with neither --to, --to-index nor --dry-run');
  }
  const keepCount = args.integer('keep', 1);
  const keepMs = (args.integer('keep-days', 0) ?? 0) * DAY_MS;
  const restoreIn = args.text('restore-in');
  const confirmed = args.has('url') ? await askCluster({ args, work }) : null;
  const report = await backupInto({ directory, folder, keepCount, keepMs, restoreIn, ...confirmed, ...work });
  const { removed, untried } = report;
  const gone = removed.length === 0 ? '' : `\n\nRemoved: ${removed.join(', ')}`;
  const rest = untried === null ? '' : `\n\nRead, but not restored as a proof: ${untried.message}`;
  const kept = confirmed === null ? '\n\nNo older backup was deleted: that requires --url.' : '';
  print(report, () => reportText(report, false) + gone + kept + rest);
  return untried === null ? EXIT_CODES.ok : EXIT_CODES.failed;
}

async function askCluster({
  args,
  work,
}: Pick<Call, 'args' | 'work'>): Promise<Pick<BackupIntoOptions, 'minIndex' | 'clusterId'>> {
  const client = await ClusterClient.fromOptions(args, work.signal);
  const { nodeId, health, committedIndex, clusterId } = await client.status();
  if (!health.ready) {
    const reasons = health.reasons.map(({ message }) => message).join('; ');
    throw new Error(`no backup was made, because node ${nodeId} cannot confirm the commit index: ${reasons}`);
  }
  await new Promise<void>((resolve) => systemTimers.setTimer(LAG_MS_MAX, resolve));
  return { minIndex: committedIndex, clusterId };
}

function reportText({ file, header, sizeBytes, lastLogId }: BackupReport, isDryRun: boolean): string {
  const head = isDryRun ? `Would write ${file}, about ${sizeText(sizeBytes)}` : `Wrote ${file}, ${sizeText(sizeBytes)}`;
  const left = lastLogId.index - header.lastLogId.index;
  const rest =
    left <= 0 ? '' : `\n\nNot in it: ${countOf(left, 'entry', 'entries')} that this node does not know to be committed`;
  return `${head}\n${headerText(header)}${rest}`;
}
