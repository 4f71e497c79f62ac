/** Runs one command, and maps its outcome to an exit code. */

import { CommanderError } from 'commander';
import { ConsensusError } from 'zlayer-consensus';
import { ResponseError } from 'zlayer-consensus/toolkit';
import { Context, EXIT_CODES, type Terminal } from './context.ts';
import { UsageError } from './options.ts';
import { createProgram } from './program.ts';

interface CliOptions {
  readonly terminal: Terminal;
  /** Aborts the command. If the reason is an `InterruptedError`, it determines the exit code. */
  readonly signal: AbortSignal;
}

const SIGNAL_EXIT_CODES: Readonly<Record<'SIGHUP' | 'SIGINT' | 'SIGTERM', number>> = {
  SIGHUP: EXIT_CODES.hungUp,
  SIGINT: EXIT_CODES.interrupted,
  SIGTERM: EXIT_CODES.terminated,
};

/** The process received a signal. */
export class InterruptedError extends Error {
  readonly exitCode: number;

  constructor(signal: keyof typeof SIGNAL_EXIT_CODES) {
    super(`interrupted by ${signal}`);
    this.name = 'InterruptedError';
    this.exitCode = SIGNAL_EXIT_CODES[signal];
  }
}

/** Runs a command line and resolves with the exit code. Errors are printed, never thrown. */
export async function runCli(argv: readonly string[], { terminal, signal }: CliOptions): Promise<number> {
  // Look for `--json` in the raw arguments, so that parse errors are printed as JSON too.
  const context = new Context({ terminal, signal, json: argv.includes('--json') });
  const program = createProgram(context);
  let commandName = program.name();
  for (const parent of [program, ...program.commands]) {
    parent.hook('preSubcommand', (_, command) => {
      commandName += ` ${command.name()}`;
    });
  }
  try {
    await program.parseAsync(argv, { from: 'user' });
    return context.exitCode;
  } catch (error) {
    // commander throws after it has printed the version or the help. Without a command, it prints the help to stderr.
    if (error instanceof CommanderError && error.exitCode === 0) {
      return EXIT_CODES.ok;
    }
    if (error instanceof CommanderError && error.code === 'commander.help') {
      return EXIT_CODES.usage;
    }
    return reportError(context, commandName, signal.aborted ? signal.reason : error);
  }
}

/** Prints the error and returns the exit code. */
function reportError(context: Context, commandName: string, error: unknown): number {
  const isUsage = error instanceof UsageError || error instanceof CommanderError;
  const hasCode = ConsensusError.is(error) || error instanceof ResponseError;
  const failureCode = hasCode ? error.code : 'FAILED';
  const code = isUsage ? 'USAGE' : failureCode;
  const message = describeError(error);
  context.stopProgress();
  if (context.json) {
    context.printJson({ error: { code, message } });
  }
  const text = `${commandName}: ${message}`;
  // commander puts its suggestion on a second line.
  context.note(error instanceof CommanderError ? text.split('\n') : text);
  if (isUsage) {
    context.note(`Try '${commandName} --help'.`);
    return EXIT_CODES.usage;
  }
  if (error instanceof InterruptedError) {
    return error.exitCode;
  }
  return code === 'CORRUPTION' ? EXIT_CODES.corrupt : EXIT_CODES.failed;
}

/**
 * Returns the error's message. The message of the cause is appended, unless the error's message already contains it.
 */
function describeError(error: unknown): string {
  if (!(error instanceof Error)) {
    return String(error);
  }
  const { cause, message } = error;
  if (error instanceof CommanderError) {
    // The value of an unknown option, such as `--token=VALUE`, may be a secret.
    return message.replace(/^error: /, '').replace(/^(unknown option '[^=]*)=.*/s, "$1'");
  }
  return cause instanceof Error && !message.includes(cause.message) ? `${message} (${cause.message})` : message;
}
