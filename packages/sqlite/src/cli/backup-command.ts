/** The `backup` command, which writes a single copy of a database. */
import type { Command } from 'commander';
import { SnapshotError } from 'zlayer-consensus';
import {
  type Connection,
  type ConnectionOptions,
  CREDENTIAL_FLAGS,
  OperationsClient,
  parseConnection,
  ResponseError,
} from 'zlayer-consensus/toolkit';
import { COPY_FORMAT } from '../file/copy-format.ts';
import { parseName, parsePath } from './arguments.ts';
import { checkNewPath, writeNewBackup } from './new-backup.ts';
import { backupFile } from './offline/backup-restore.ts';
import { fileOf } from './offline/inspect-file.ts';

interface Flags extends Partial<ConnectionOptions> {
  readonly to: string;
  readonly force?: boolean;
}

const SIGNALS = ['SIGHUP', 'SIGINT', 'SIGTERM'] as const;

export function addBackupCommand(program: Command, print: (line: string) => void): void {
  const command = program
    .command('backup')
    .description("copy a running node's database, with every acknowledged write, or a stopped node's to a new file")
    .argument('[database]', "in place of --url: a stopped node's data directory, which may lack later writes")
    .requiredOption('--to <file>', 'the file to create', parsePath)
    .option('--url <url>', "a node's address, such as http://10.0.0.1:9000, and not that of its SQL", parseName)
    .option('--force', 'copy whatever the node has, even without a quorum or from a directory that is in use');
  for (const [flag, help] of CREDENTIAL_FLAGS) {
    command.option(flag, help, parseName);
  }
  const usageError = (problem: string): never => command.error(`error: ${problem}`);
  command.action(async (path: string | undefined, flags: Flags) => {
    const { url, to, force } = flags;
    if (url !== undefined && path === undefined) {
      const connection = parseConnection({ ...flags, url }, usageError);
      await interruptible((signal) => download(connection, flags, signal));
      print(`backed up ${connection.url.host} to ${to}`);
    } else if (url === undefined && path !== undefined) {
      await interruptible((signal) => backupFile(fileOf(path), to, { force, signal }));
      print(`backed up ${path} to ${to}`);
    } else {
      usageError("pass either --url for a running node, or a stopped node's directory");
    }
  });
}

async function download(connection: Connection, { to, force }: Flags, signal: AbortSignal): Promise<void> {
  checkNewPath(to);
  try {
    const client = new OperationsClient(connection, signal);
    await client.downloadBackup({ format: COPY_FORMAT, force }, (chunks) => writeNewBackup(to, chunks, { signal }));
  } catch (error) {
    const rejectsRequest = error instanceof ResponseError && error.code === 'PROTOCOL';
    if (!rejectsRequest) {
      throw error;
    }
    const remedy = 'upgrade it, call `database.backup` in its program, or stop it and pass its directory';
    throw new SnapshotError(`${connection.url.host} runs a release that cannot send its database: ${remedy}`, error);
  }
}

/** Lets `run` remove its temporary file before a signal ends the process. */
async function interruptible(run: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const controller = new AbortController();
  const abort = (name: NodeJS.Signals): void => controller.abort(name);
  for (const name of SIGNALS) {
    process.once(name, abort);
  }
  try {
    await run(controller.signal);
  } finally {
    for (const name of SIGNALS) {
      process.off(name, abort);
    }
    if (controller.signal.aborted) {
      process.kill(process.pid, controller.signal.reason);
    }
  }
}
