/** Runs a program of the system to its end. */
import { spawn } from 'node:child_process';

/**
 * Runs a system program, and resolves with its standard output.
 * @throws Error if the program is missing or fails
 */
export async function runProgram(program: string, args: readonly string[], input = ''): Promise<string> {
  const child = spawn(program, args, { stdio: ['pipe', 'pipe', 'pipe'] });
  const output: Buffer[] = [];
  const errors: Buffer[] = [];
  child.stdout.on('data', (chunk: Buffer) => output.push(chunk));
  child.stderr.on('data', (chunk: Buffer) => errors.push(chunk));
  // Ignore EPIPE from a program that exits early: its exit code reports the failure.
  child.stdin.on('error', () => undefined);
  child.stdin.end(input);
  const code = await new Promise<number | null>((resolve, reject) => {
    child.once('error', reject);
    child.once('close', resolve);
  });
  if (code === 0) {
    return Buffer.concat(output).toString('utf8');
  }
  const said = Buffer.concat(errors).toString('utf8').trim();
  throw new Error(`${program} ${args.join(' ')} failed with code ${String(code)}: ${said}`);
}

/** Runs a system program, and resolves with true if it exits with code 0. */
export async function canRun(program: string, args: readonly string[]): Promise<boolean> {
  try {
    await runProgram(program, args);
    return true;
  } catch {
    return false;
  }
}
