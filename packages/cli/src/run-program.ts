/** Runs one command of any program in this package, and maps its outcome to an exit code. */

import { readFileSync } from 'node:fs';
import { Command, CommanderError } from 'commander';
import { ConsensusError } from 'zlayer-consensus';
import { Context, EXIT_CODES, type Terminal } from './context.ts';
import { UsageError } from './options.ts';

export type CreateProgram = (context: Context) => Command;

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

/** Runs the command line of this process, and sets its exit code. */
export async function runAsProcess(createProgram: CreateProgram): Promise<void> {
  // EPIPE: the reader of stdout, such as `head`, has exited.
  process.stdout.on('error', () => process.exit(0));
  const controller = new AbortController();
  // The first signal aborts the command, which then cleans up. A second one terminates the process immediately.
  for (const name of ['SIGINT', 'SIGTERM'] as const) {
    process.once(name, () => controller.abort(new InterruptedError(name)));
  }
  const options = { terminal: process, signal: controller.signal };
  process.exitCode = await runProgram(createProgram, process.argv.slice(2), options);
}

/** Runs a command line and resolves with the exit code. Errors are printed, never thrown. */
export async function runProgram(
  createProgram: CreateProgram,
  argv: readonly string[],
  { terminal, signal }: CliOptions,
): Promise<number> {
  // Not taken from the parsed options, so that parse errors are printed as JSON too.
  const context = new Context({ terminal, signal, json: argv.includes('--json') });
  const program = createProgram(context);
  let commandName = program.name();
  program.hook('preSubcommand', (_, command) => {
    commandName = `${program.name()} ${command.name()}`;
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

/** Creates a program with the commands that `addCommands` adds, each with the option `--json`. */
export function defineProgram(
  context: Context,
  { name, description, footer }: { readonly name: string; readonly description: string; readonly footer: string },
  addCommands: (program: Command) => void,
): Command {
  const { stdout, stderr } = context.terminal;
  const program = new Command(name)
    .description(description)
    .version(packageVersion(), '--version', 'print the version')
    .addHelpText('after', footer)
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
  addCommands(program);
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
