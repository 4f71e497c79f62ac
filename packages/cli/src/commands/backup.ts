/** `backup` and `restore`. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Command, Option } from 'commander';
import {
  type BackupIntoOptions,
  type BackupReport,
  backupInto,
  backupStorage,
  type RestoreReport,
  restoreBackup,
} from 'zlayer-consensus/offline';
import { addConnectionOptions, ClusterClient, type ConnectionOptions } from '../cluster-client.ts';
import { type Context, EXIT_CODES } from '../context.ts';
import { formatCount, formatLogId, formatSize, formatTable, formatTime, wrap } from '../format.ts';
import { bumpIndexOption, parseAddress, parseNonNegative, parsePositive, parseText, UsageError } from '../options.ts';
import { formatBackupHeader, verifyBackup } from './inspect.ts';
import { formatBump } from './recover.ts';

const DAY_MS = 24 * 60 * 60_000;

/** The time that the backed-up node is given to receive the cluster's commit index and write it to disk. */
const COMMIT_LAG_MS = 1000;

const BACKUP_USAGE = `[options] <directory> --to <file>
       zlayer-consensus backup [options] <directory> --into <folder>
       zlayer-consensus backup --verify <file>`;

const BACKUP_HELP = `Copies the newest intact snapshot and the committed entries after it. Works while a node is running on the directory, and does not block it. The file appears only once it is complete and synced. An existing file is never overwritten.

--into is for scheduled backups: the file is named after the current time, and is read back and checked. Older backups are deleted only if --url confirms that the new one is current: it must belong to that cluster and include everything that was committed a second earlier. Otherwise the new backup is discarded, nothing is deleted, and the exit code is 1.

The backup ends at the last entry that the directory records as committed. After a clean shutdown that includes all of them, but a running node's record lags slightly. Run the snapshot command first if the newest writes matter.`;

const RESTORE_HELP = `Creates the data directory of a node that has the backup's state and is the only voter of a new cluster. The cluster ID is new, so this node and the nodes of the old cluster reject each other. Start the node, then add the other nodes with empty directories.

The directory must be empty or must not exist. Run this command as the user that runs the node.`;

interface BackupOptions extends Partial<ConnectionOptions> {
  readonly to?: string;
  readonly into?: string;
  readonly keep?: number;
  readonly keepDays?: number;
  readonly restoreIn?: string;
  readonly toIndex?: number;
  readonly dryRun?: boolean;
  readonly verify?: string;
}

interface RestoreOptions {
  readonly to: string;
  readonly nodeId: number;
  readonly address: string;
  readonly clusterName?: string;
  readonly toIndex?: number;
  readonly bumpIndex?: number;
  readonly dryRun?: boolean;
}

export function addBackupCommands(program: Command, context: Context): void {
  const into = new Option('--into <folder>', 'a folder for a series of backups; each node needs its own');
  const verify = new Option('--verify <file>', 'check an existing backup instead of creating one');
  const singleFileOptions = ['to', 'toIndex', 'dryRun'];
  const backupCommand = program
    .command('backup')
    .summary('write the committed data of a data directory to a file')
    .usage(BACKUP_USAGE)
    .description(BACKUP_HELP)
    .argument('[directory]', 'the data directory', parseText)
    .option('--to <file>', 'the file to write', parseText)
    .option('--to-index <index>', 'start early enough that the backup can be restored to this entry', parsePositive)
    .option('--dry-run', 'show what would be written, and write nothing')
    .addOption(into.argParser(parseText).conflicts(singleFileOptions))
    .option('--keep <count>', 'with --into and --url: the number of backups to keep (default: 7)', parsePositive)
    .option('--keep-days <days>', 'with --into and --url: also keep backups younger than this', parseNonNegative)
    .option(
      '--restore-in <directory>',
      'with --into: test the backup by a temporary restore in this directory',
      parseText,
    )
    .addOption(verify.argParser(parseText).conflicts([...singleFileOptions, 'into', 'keep', 'keepDays', 'restoreIn']))
    .action((directory: string | undefined, options: BackupOptions) => backup(context, directory, options));
  addConnectionOptions(backupCommand, { isUrlRequired: false });

  program
    .command('restore')
    .summary("create the data directory of a new cluster's first node from a backup")
    .usage('[options] <backup> --to <directory> --node-id <id> --address <addr>')
    .description(RESTORE_HELP)
    .argument('<backup>', 'the backup file', parseText)
    .requiredOption('--to <directory>', 'the data directory to create', parseText)
    .requiredOption('--node-id <id>', 'the ID of the node', parsePositive)
    .requiredOption('--address <addr>', 'the host:port at which other nodes reach it', parseAddress)
    .option('--cluster-name <name>', "the clusterName in the node's configuration (default: the backup's)", parseText)
    .option('--to-index <index>', 'the last entry to restore (default: all)', parsePositive)
    .addOption(bumpIndexOption())
    .option('--dry-run', 'check the backup, and write nothing')
    .action((file: string, options: RestoreOptions) => restore(context, file, options));
}

async function backup(context: Context, directory: string | undefined, options: BackupOptions): Promise<void> {
  const { to, into, verify, toIndex, dryRun = false, url, tokenFile, ca, cert, key } = options;
  if (into === undefined && [url, tokenFile, ca, cert, key].some((value) => value !== undefined)) {
    throw new UsageError('--url and its credentials require --into');
  }
  if (verify !== undefined) {
    return await verifyBackup(context, verify);
  }
  if (directory === undefined) {
    throw new UsageError("missing required argument 'directory'");
  }
  if (into !== undefined) {
    return await backupIntoFolder(context, { directory, folder: into }, options);
  }
  if (to === undefined) {
    throw new UsageError('either --to or --into is required');
  }
  const report = await backupStorage({ directory, file: to, toIndex, dryRun, ...context.offline });
  context.finish({ ...report, dryRun }, () => formatBackupReport(report, dryRun));
}

async function backupIntoFolder(
  context: Context,
  paths: Pick<BackupIntoOptions, 'directory' | 'folder'>,
  options: BackupOptions,
): Promise<void> {
  const { keep, keepDays = 0, restoreIn, url } = options;
  const confirmed = url === undefined ? null : await confirmCommitIndex(context, { ...options, url });
  const retention = { keepCount: keep, keepMs: keepDays * DAY_MS };
  const report = await backupInto({ ...paths, ...retention, restoreIn, ...confirmed, ...context.offline });
  const { removed, restoreError } = report;
  const paragraphs = [formatBackupReport(report, false)];
  if (removed.length > 0) {
    paragraphs.push(`Removed: ${removed.join(', ')}`);
  }
  if (confirmed === null) {
    paragraphs.push('No older backup was deleted: that requires --url.');
  }
  if (restoreError !== null) {
    paragraphs.push(`The backup is intact, but the test restore could not run: ${restoreError.message}`);
  }
  context.finish(report, () => paragraphs.join('\n\n'), restoreError === null ? EXIT_CODES.ok : EXIT_CODES.failed);
}

/** Queries the cluster for the index that a current backup must reach. */
async function confirmCommitIndex(
  { signal }: Context,
  options: ConnectionOptions,
): Promise<Pick<BackupIntoOptions, 'minIndex' | 'clusterId'>> {
  const client = await ClusterClient.open(options, signal);
  const { nodeId, health, committedIndex, clusterId } = await client.status();
  if (!health.ready) {
    const reasons = health.reasons.map(({ message }) => message).join('; ');
    throw new Error(`no backup was created, because node ${nodeId} cannot confirm the commit index: ${reasons}`);
  }
  await sleep(COMMIT_LAG_MS, undefined, { signal });
  return { minIndex: committedIndex, clusterId };
}

function formatBackupReport({ file, header, sizeBytes, lastLogId }: BackupReport, dryRun: boolean): string {
  const size = formatSize(sizeBytes);
  const text = `${dryRun ? `Would write ${file}, about ${size}` : `Wrote ${file}, ${size}`}\n${formatBackupHeader(header)}`;
  const omitted = lastLogId.index - header.lastLogId.index;
  return omitted > 0
    ? `${text}\n\nNot included: ${formatCount(omitted, 'entry', 'entries')} that this node does not know to be committed`
    : text;
}

async function restore(context: Context, file: string, options: RestoreOptions): Promise<void> {
  const { to: directory, nodeId, address, clusterName, toIndex, bumpIndex, dryRun = false } = options;
  const target = { directory, nodeId, address, clusterName };
  const report = await restoreBackup({ file, ...target, toIndex, bumpIndex, dryRun, ...context.offline });
  context.finish({ ...report, dryRun }, () => formatRestoreReport(report, dryRun));
}

function formatRestoreReport(report: RestoreReport, dryRun: boolean): string {
  const { directory, file, identity, address, lastLogId, backup, blankedIndexes } = report;
  const { snapshot, entryCount, createdMs, source } = backup;
  const table = formatTable([
    ['node', `${identity.nodeId} at ${address}, the only voter`],
    ['cluster', `'${identity.clusterName}', ${dryRun ? 'with a new ID' : `ID ${identity.clusterId}`}`],
    ['backup', `${file}, created ${formatTime(createdMs)} from node ${source.nodeId} of '${source.clusterName}'`],
    [
      'snapshot',
      snapshot === null ? 'none' : `${formatLogId(snapshot.meta.lastLogId)}, ${formatSize(snapshot.sizeBytes)}`,
    ],
    ['entries', `${entryCount}; old membership entries replaced by blank entries: ${blankedIndexes.length}`],
    ['last entry', formatLogId(lastLogId)],
    ['log index', formatBump(report.bumpIndex)],
  ]);
  const next = `Next: start node ${identity.nodeId} on this directory with clusterName '${identity.clusterName}', then add the other nodes with empty directories.`;
  return `${dryRun ? 'Would create' : 'Created'} ${directory}\n${table}\n\n${wrap(next)}`;
}
