/** Defines the program, runs one command, and maps its outcome to an exit code. */

import { readFileSync } from 'node:fs';
import { Command, CommanderError } from 'commander';
import { ConsensusError } from 'zlayer-consensus';
import { addBackupCommands } from './commands/backup.ts';
import { addCertificatesCommand } from './commands/certificates.ts';
import { addClusterCommands } from './commands/cluster.ts';
import { addInspectCommands } from './commands/inspect.ts';
import { addRecoveryCommands } from './commands/recover.ts';
import { Context, EXIT_CODES, type Terminal } from './context.ts';
import { UsageError } from './options.ts';

const PROGRAM = 'zlayer-consensus';

const EXIT_CODES_HELP = `
Exit codes:
  0         success; verified data is intact
  1         the command failed or was not confirmed; see stderr
  2         corruption was found
  64        invalid command line
  130, 143  interrupted by SIGINT or SIGTERM; no partial output is left behind`;

export interface CliOptions {
  readonly terminal: Terminal;
  /** Aborts the command. If the reason is an `InterruptedError`, it determines the exit code. */
  readonly signal: AbortSignal;
}

/** The process received a signal. */
export class InterruptedError extends Error {
  readonly exitCode: number;

  constructor(signal: 'SIGINT' | 'SIGTERM') {
    super(`interrupted by ${signal}`);
    this.name = 'InterruptedError';
    this.exitCode = signal === 'SIGINT' ? EXIT_CODES.interrupted : EXIT_CODES.terminated;
  }
}

/** Runs a command line and resolves with the exit code. Errors are printed, never thrown. */
export async function runCli(argv: readonly string[], { terminal, signal }: CliOptions): Promise<number> {
  // Not taken from the parsed options, so that parse errors are printed as JSON too.
  const context = new Context({ terminal, signal, json: argv.includes('--json') });
  let commandName = PROGRAM;
  const program = createProgram(context).hook('preSubcommand', (_, command) => {
    commandName = `${PROGRAM} ${command.name()}`;
  });
  try {
    await program.parseAsync(argv, { from: 'user' });
    return context.exitCode;
  } catch (error) {
    // commander throws after it has printed the version or the help. Without a command, it prints the help to stderr.
    if (error instanceof CommanderError && (error.exitCode === 0 || error.code === 'commander.help')) {
      return error.exitCode === 0 ? EXIT_CODES.ok : EXIT_CODES.usage;
    }
    return reportError(context, commandName, signal.aborted ? signal.reason : error);
  }
}

/** Defines all commands and their options. */
export function createProgram(context: Context): Command {
  const { stdout, stderr } = context.terminal;
  const program = new Command(PROGRAM)
    .description('Inspects, backs up and recovers data directories, and administers running clusters.')
    .version(packageVersion(), '--version', 'print the version')
    .addHelpText('after', EXIT_CODES_HELP)
    .helpCommand(false)
    .enablePositionalOptions()
    .exitOverride()
    .configureHelp({ subcommandTerm: (command) => command.name() })
    .configureOutput({
      writeOut: (text) => stdout.write(text),
      writeErr: (text) => stderr.write(text),
      getOutHelpWidth: () => Math.min(stdout.columns ?? 100, 100),
      // `reportError` prints parse errors like all others.
      outputError: () => undefined,
    });
  program.commandsGroup('Commands for data directories and backups:');
  addInspectCommands(program, context);
  addBackupCommands(program, context);
  addRecoveryCommands(program, context);
  program.commandsGroup('Commands for running clusters:');
  addClusterCommands(program, context);
  program.commandsGroup('Other commands:');
  addCertificatesCommand(program, context);
  for (const command of program.commands) {
    command.option('--json', 'print the result as JSON');
  }
  return program.helpCommand(true);
}

/** Prints the error and returns the exit code. */
function reportError(context: Context, commandName: string, error: unknown): number {
  const isUsage = error instanceof UsageError || error instanceof CommanderError;
  const code = isUsage ? 'USAGE' : ConsensusError.is(error) ? error.code : 'FAILED';
  const message = describeError(error);
  context.stopProgress();
  if (context.json) {
    context.printJson({ error: { code, message } });
  }
  context.terminal.stderr.write(`${commandName}: ${message}\n`);
  if (isUsage) {
    context.terminal.stderr.write(`Try '${commandName} --help'.\n`);
    return EXIT_CODES.usage;
  }
  if (error instanceof InterruptedError) {
    return error.exitCode;
  }
  return code === 'CORRUPTION' ? EXIT_CODES.corrupt : EXIT_CODES.failed;
}

/** Returns the error's message, followed by that of its cause unless it already includes it. */
function describeError(error: unknown): string {
  if (!(error instanceof Error)) {
    return String(error);
  }
  const { cause, message } = error;
  if (error instanceof CommanderError) {
    return message.replace(/^error: /, '');
  }
  return cause instanceof Error && !message.includes(cause.message) ? `${message} (${cause.message})` : message;
}

function packageVersion(): string {
  const manifest: { version: string } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
  return manifest.version;
}
