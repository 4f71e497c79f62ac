/** The commands of `zlayer-sqlite`. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { Command, CommanderError } from 'commander';
import { isError } from 'zlayer-consensus/toolkit';
import { addBackupCommands } from './backup-commands.ts';
import { backupFile, restoreFile } from './offline/backup-restore.ts';
import { findDifferences, type Inspection, inspectFile } from './offline/inspect-file.ts';
import { addServeCommand } from './serve.ts';
import { runShell, type ShellOptions } from './shell/shell.ts';

type ExitCode = 0 | 1 | 2;
type Print = (line: string) => void;

const HELP_FOOTER = `
A database is the data directory of a node, which may be running, or a backup file.
Exit codes: 0 on success, 1 if corruption or a difference was found, 2 if the command failed.`;

/** Runs one command and resolves with its exit code. All output goes to `print`, except the errors of `sql`. */
export async function runCli(args: readonly string[], print: Print): Promise<ExitCode> {
  let exitCode: ExitCode = 0;
  const program = createProgram(print, (code) => {
    exitCode = code;
  });
  try {
    await program.parseAsync(args, { from: 'user' });
    return exitCode;
  } catch (error) {
    // Commander has already printed its usage error or the help.
    if (error instanceof CommanderError) {
      return error.exitCode === 0 ? 0 : 2;
    }
    print(`error: ${isError(error) ? error.message : error}`);
    return 2;
  }
}

function createProgram(print: Print, setExitCode: (code: ExitCode) => void): Command {
  const write = (text: string): void => print(text.trimEnd());
  const program = new Command('zlayer-sqlite')
    .description('Serves, queries, checks, compares, backs up and restores replicated SQLite databases.')
    .addHelpText('afterAll', HELP_FOOTER)
    .configureOutput({ writeOut: write, writeErr: write })
    .exitOverride();
  addServeCommand(program, print);
  program
    .command('check <databases...>')
    .description('check integrity, and print the state ID and a checksum of all pages')
    .action((paths: string[]) => setExitCode(check(paths.map(inspectDatabase), print)));
  program
    .command('compare <databases...>')
    .description('check that databases in the same state have identical pages')
    .action((paths: string[]) => setExitCode(compare(paths.map(inspectDatabase), print)));
  program
    .command('backup <database>')
    .description('copy a database to a new file')
    .requiredOption('--to <file>', 'the file to create')
    .action(async (path: string, { to }: { to: string }) => {
      await backupFile(fileOf(path), to);
      print(`backed up ${path} to ${to}`);
    });
  program
    .command('restore <file>')
    .description('initialize a new cluster from any SQLite database; run it on every node before starting the first')
    .requiredOption('--to <directory>', 'the empty data directory of a node')
    .action(async (path: string, { to }: { to: string }) => {
      await restoreFile(path, to);
      print(`restored ${path} to ${to}`);
    });
  addBackupCommands(program, print);
  program
    .command('sql <urls> [script]')
    .description('run SQL on a node with the option `remote`: the script, standard input, or an interactive shell')
    .option('--token-file <file>', 'a file with a token on its first line')
    .option('--json', 'print the rows of each statement as one line of JSON')
    .action(async (urls: string, script: string | undefined, options: Pick<ShellOptions, 'tokenFile' | 'json'>) =>
      setExitCode((await runShell({ ...options, urls: urls.split(','), script, print })) ? 0 : 2),
    );
  return program;
}

function check(inspections: readonly Inspection[], print: Print): ExitCode {
  for (const inspection of inspections) {
    print(describe(inspection));
    for (const problem of inspection.problems) {
      print(`  ${problem}`);
    }
  }
  return inspections.some(({ problems }) => problems.length > 0) ? 1 : 0;
}

/** Compares each database with the first one that is in the same state. */
function compare(inspections: readonly Inspection[], print: Print): ExitCode {
  let hasDifference = false;
  for (const [index, inspection] of inspections.entries()) {
    print(describe(inspection));
    const other = inspections.slice(0, index).find(({ batchId }) => batchId === inspection.batchId);
    const pages = other === undefined ? [] : findDifferences(other, inspection);
    if (pages.length === 0) {
      continue;
    }
    hasDifference = true;
    print(
      `  differs from ${other?.path} in ${pages.length} pages, starting at page ${pages[0]}: replace one of the two`,
    );
  }
  const stateCount = new Set(inspections.map(({ batchId }) => batchId)).size;
  if (stateCount > 1) {
    print(`found ${stateCount} different states, which cannot be compared: pause writes and retry`);
  }
  if (hasDifference || inspections.some(({ problems }) => problems.length > 0)) {
    return 1;
  }
  return stateCount > 1 ? 2 : 0;
}

function describe({ path, batchId, pageCount, checksums, problems }: Inspection): string {
  const status = problems.length > 0 ? 'corrupt' : 'valid';
  return `${path}: ${status}, state ${batchId.slice(0, 8)}, ${pageCount} pages, checksum ${checksums.checksum}`;
}

function inspectDatabase(path: string): Inspection {
  return { ...inspectFile(fileOf(path)), path };
}

function fileOf(path: string): string {
  return statSync(path).isDirectory() ? join(path, 'db') : path;
}
