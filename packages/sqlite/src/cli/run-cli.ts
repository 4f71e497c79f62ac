/** The commands of `zlayer-sqlite`. */

import { Command, CommanderError } from 'commander';
import { ConsensusError } from 'zlayer-consensus';
import { escapeControls, isError, splitList } from 'zlayer-consensus/toolkit';
import { isCorruption } from '../sql/errors.ts';
import { parsePath, parsePositive } from './arguments.ts';
import { addBackupCommand } from './backup-command.ts';
import { restoreFile } from './offline/backup-restore.ts';
import { fileOf, findDifferences, type Inspection, inspectFile } from './offline/inspect-file.ts';
import { addServeCommand } from './serve.ts';
import { runShell, type ShellOptions } from './shell/shell.ts';
import { addStoreCommands } from './store-commands.ts';

/** The exit codes, which are the same as for the `zlayer-consensus` command. */
const EXIT_CODES = { ok: 0, failed: 1, corrupt: 2, usage: 64 } as const;

type ExitCode = (typeof EXIT_CODES)[keyof typeof EXIT_CODES];
type Print = (line: string) => void;

const HELP_FOOTER = `
A database is the data directory of a node, or a backup file. For verify and compare, the node may be running.
Exit codes: 0 on success, 1 if the command failed, 2 if corruption or a difference was found, 64 for a usage error.`;

/** Runs one command and resolves with its exit code. The shell of `sql` writes its errors to standard error itself. */
export async function runCli(args: readonly string[], print: Print, printError: Print = print): Promise<ExitCode> {
  let exitCode: ExitCode = EXIT_CODES.ok;
  const program = createProgram(escaping(print), escaping(printError), (code) => {
    exitCode = code;
  });
  try {
    await program.parseAsync(args, { from: 'user' });
    return exitCode;
  } catch (error) {
    // Commander has already printed its usage error or the help.
    if (error instanceof CommanderError) {
      return error.exitCode === 0 ? EXIT_CODES.ok : EXIT_CODES.usage;
    }
    printError(escapeControls(`error: ${isError(error) ? error.message : error}`));
    const isCorrupt = isCorruption(error) || (ConsensusError.is(error) && error.code === 'CORRUPTION');
    return isCorrupt ? EXIT_CODES.corrupt : EXIT_CODES.failed;
  }
}

/** Escapes the control characters in each line, because names and values may be the text of an application's users. */
function escaping(print: Print): Print {
  return (text) => print(text.split('\n').map(escapeControls).join('\n'));
}

function createProgram(print: Print, printError: Print, setExitCode: (code: ExitCode) => void): Command {
  const program = new Command('zlayer-sqlite')
    .description('Serves, queries, verifies, compares, backs up and restores replicated SQLite databases.')
    .addHelpText('afterAll', HELP_FOOTER)
    .configureOutput({ writeOut: (text) => print(text.trimEnd()), writeErr: (text) => printError(text.trimEnd()) })
    // The value of an unknown option, such as `--token=VALUE`, may be a secret.
    .configureOutput({ outputError: (text, write) => write(text.replace(/(unknown option '[^=]*)=.*/s, "$1'")) })
    .exitOverride();
  addServeCommand(program, print, printError);
  program
    .command('verify <databases...>')
    .description('check integrity, and print the state ID and a checksum of all pages')
    .action((paths: string[]) => setExitCode(verify(paths.map(inspectDatabase), print)));
  program
    .command('compare <databases...>')
    .description('check that databases in the same state have identical pages')
    .action((paths: string[]) => setExitCode(compare(paths.map(inspectDatabase), print, printError)));
  addBackupCommand(program, print);
  program
    .command('restore <file>')
    .description('initialize a new cluster from any SQLite database; run it on every node before starting the first')
    .requiredOption('--to <directory>', 'the empty data directory of a node', parsePath)
    .option('--bump-index <n>', 'continue positions after this one (default: the time in microseconds)', parsePositive)
    .action(async (path: string, { to, bumpIndex }: { to: string; bumpIndex?: number }) => {
      await restoreFile(path, to, bumpIndex);
      print(`restored ${path} to ${to}`);
    });
  addStoreCommands(program, print);
  program
    .command('sql <urls> [script]')
    .description('run SQL on a node with the option `remote`: the script, standard input, or an interactive shell')
    .option('--token-file <file>', 'a file whose first token is used')
    .option('--json', 'print the rows of each statement as one line of JSON')
    .action(async (urls: string, script: string | undefined, options: Pick<ShellOptions, 'tokenFile' | 'json'>) => {
      const hasSucceeded = await runShell({ ...options, urls: splitList('the list of URLs', urls), script, print });
      setExitCode(hasSucceeded ? EXIT_CODES.ok : EXIT_CODES.failed);
    });
  return program;
}

function verify(inspections: readonly Inspection[], print: Print): ExitCode {
  for (const inspection of inspections) {
    print(describe(inspection));
    for (const problem of inspection.problems) {
      print(`  ${problem}`);
    }
  }
  return inspections.some(({ problems }) => problems.length > 0) ? EXIT_CODES.corrupt : EXIT_CODES.ok;
}

/** Compares each database with the first one that is in the same state. */
function compare(inspections: readonly Inspection[], print: Print, printError: Print): ExitCode {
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
    printError(`found ${stateCount} different states, which cannot be compared: pause writes and retry`);
  }
  if (hasDifference || inspections.some(({ problems }) => problems.length > 0)) {
    return EXIT_CODES.corrupt;
  }
  return stateCount > 1 ? EXIT_CODES.failed : EXIT_CODES.ok;
}

function describe({ path, batchId, pageCount, checksums, problems }: Inspection): string {
  const status = problems.length > 0 ? 'corrupt' : 'valid';
  return `${path}: ${status}, state ${batchId.slice(0, 8)}, ${pageCount} pages, checksum ${checksums.checksum}`;
}

function inspectDatabase(path: string): Inspection {
  return { ...inspectFile(fileOf(path)), path };
}
