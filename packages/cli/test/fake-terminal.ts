/** Runs the command line in this process, on streams that record the output. */
import { Readable, Writable } from 'node:stream';
import type { Terminal } from '../src/context.ts';
import { runCli } from '../src/run-cli.ts';

export interface FakeTerminal extends Terminal {
  readonly output: () => string;
  readonly errors: () => string;
}

export interface FakeTerminalOptions {
  /** The text on stdin. If set, stdin and stderr are terminals. */
  readonly input?: string;
  /** Called after each write to stdout. */
  readonly onOutput?: () => void;
  /** Called after each write to stderr. */
  readonly onError?: () => void;
}

export function fakeTerminal({ input, onOutput, onError }: FakeTerminalOptions = {}): FakeTerminal {
  const isTTY = input !== undefined;
  const [output, errors]: [string[], string[]] = [[], []];
  return {
    stdin: Object.assign(Readable.from([input ?? '']), { isTTY }),
    stdout: recordTo(output, onOutput),
    stderr: Object.assign(recordTo(errors, onError), { isTTY }),
    output: () => output.join(''),
    errors: () => errors.join(''),
  };
}

export interface CommandResult {
  readonly code: number;
  readonly output: string;
  readonly errors: string;
}

export async function runCommand(args: readonly string[], options: FakeTerminalOptions = {}): Promise<CommandResult> {
  const terminal = fakeTerminal(options);
  const code = await runCli(args, { terminal, signal: new AbortController().signal });
  return { code, output: terminal.output(), errors: terminal.errors() };
}

function recordTo(chunks: string[], onWrite?: () => void): Writable {
  return new Writable({
    write(chunk, _encoding, done) {
      chunks.push(String(chunk));
      onWrite?.();
      done();
    },
  });
}
