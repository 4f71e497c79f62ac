/** Runs the command line in a child process. */

import type { ChildProcessWithoutNullStreams } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { NodeProcess } from '../../../test/support/node-process.ts';

const MAIN = fileURLToPath(new URL('../src/main.ts', import.meta.url));

export interface Outcome {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** `onStart` is called with the running process. */
export async function runProgram(
  args: readonly string[],
  onStart: (child: ChildProcessWithoutNullStreams) => void = () => undefined,
): Promise<Outcome> {
  const program = new NodeProcess(null, [MAIN, ...args]);
  program.child.stdin.end();
  onStart(program.child);
  const [code, signal] = await program.exit;
  return { code, signal, stdout: program.stdout, stderr: program.stderr };
}
