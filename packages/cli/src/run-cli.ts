/** Defines the `zlayer-consensus` program. */

import type { Command } from 'commander';
import { addBackupCommands } from './commands/backup.ts';
import { addCertificatesCommand } from './commands/certificates.ts';
import { addClusterCommands } from './commands/cluster.ts';
import { addInspectCommands } from './commands/inspect.ts';
import { addRecoveryCommands } from './commands/recover.ts';
import type { Context } from './context.ts';
import { type CliOptions, defineProgram, runProgram } from './run-program.ts';

const EXIT_CODES_HELP = `
Exit codes:
  0         success; verified data is intact
  1         the command failed or was not confirmed; see stderr
  2         corruption was found
  64        invalid command line
  130, 143  interrupted by SIGINT or SIGTERM; no partial output is left behind`;

/** Runs a command line and resolves with the exit code. Errors are printed, never thrown. */
export function runCli(argv: readonly string[], options: CliOptions): Promise<number> {
  return runProgram(createProgram, argv, options);
}

/** Defines all commands and their options. */
export function createProgram(context: Context): Command {
  const description = 'Inspects, backs up and recovers data directories, and administers running clusters.';
  return defineProgram(context, { name: 'zlayer-consensus', description, footer: EXIT_CODES_HELP }, (program) => {
    program.commandsGroup('Commands for data directories and backups:');
    addInspectCommands(program, context);
    addBackupCommands(program, context);
    addRecoveryCommands(program, context);
    program.commandsGroup('Commands for running clusters:');
    addClusterCommands(program, context);
    program.commandsGroup('Other commands:');
    addCertificatesCommand(program, context);
  });
}
