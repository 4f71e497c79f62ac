/** Conventions shared by the command-line tools: exit codes, usage errors, and option parsers for commander. */
import { Command, InvalidArgumentError, Option } from 'commander';

/** Each tool defines its own codes, such as 2 and 3, for the failures that it detects. */
export const EXIT_CODES = { ok: 0, usage: 1, crash: 4, interrupted: 130 } as const;

/** The command line is invalid, or requests something that this machine cannot do. Printed without a stack trace. */
export class UsageError extends Error {
  override readonly name: string = 'UsageError';
}

/** Both bounds are inclusive. */
export interface Range {
  readonly min: number;
  readonly max?: number;
}

/** Creates the command for an npm script. Parsing throws a `UsageError` instead of exiting, except for `--help`. */
export function createCommand(script: string, description: string): Command {
  return new Command(`npm run ${script.includes(' -- ') ? script : `${script} --`}`)
    .description(description)
    .configureOutput({ outputError: () => undefined })
    .exitOverride(({ exitCode, message }) => {
      if (exitCode !== EXIT_CODES.ok) {
        throw new UsageError(message.replace(/^error: /, '').replace('\n', ' '));
      }
    });
}

/** Runs `main` with the arguments of this process, and exits with the code that it resolves to. */
export async function runCommand(main: (argv: readonly string[]) => Promise<number>): Promise<never> {
  try {
    process.exitCode = await main(process.argv.slice(2));
  } catch (error) {
    const isUsage = error instanceof UsageError;
    console.error(isUsage ? `error: ${error.message} (--help lists all options)` : error);
    process.exitCode = isUsage ? EXIT_CODES.usage : EXIT_CODES.crash;
  }
  // `process.exit` discards the output that a full pipe has not accepted yet.
  for (const stream of [process.stdout, process.stderr]) {
    await new Promise((resolve) => stream.once('error', resolve).write('', resolve));
  }
  process.exit();
}

/** Returns an option parser that accepts integers in `range`. */
export function integer(range: Range): (text: string) => number {
  return numberParser('an integer', Number.isSafeInteger, range);
}

/** Returns an option parser that accepts finite numbers in `range`. */
export function decimal(range: Range): (text: string) => number {
  return numberParser('a number', Number.isFinite, range);
}

/**
 * Creates an option that collects one value per occurrence; the first occurrence replaces `defaults`. Unlike
 * commander's variadic options, it does not consume the positional arguments that follow it.
 */
export function repeatable<Value>(
  flags: string,
  description: string,
  parse: (text: string) => Value,
  defaults: readonly Value[] = [],
): Option {
  return new Option(flags, `${description}; repeatable`)
    .default(defaults, defaults.join(', ') || 'all')
    .argParser((text, previous: readonly Value[]) => [...(previous === defaults ? [] : previous), parse(text)]);
}

function numberParser(
  kind: string,
  isValid: (value: number) => boolean,
  { min, max }: Range,
): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (text.trim() !== '' && isValid(value) && value >= min && value <= (max ?? value)) {
      return value;
    }
    const range = max === undefined ? `of at least ${min}` : `from ${min} to ${max}`;
    throw new InvalidArgumentError(`Expected ${kind} ${range}.`);
  };
}
