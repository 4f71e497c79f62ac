/** Detects an `apply` function whose results depend on the Node.js version, before a rolling upgrade exposes it. */
import { fork } from 'node:child_process';
import { extname } from 'node:path';
import { fileURLToPath } from 'node:url';
import { inspect } from 'node:util';
import { msgpackCodec } from 'zlayer-consensus';
import { checkOptions, type OptionRules } from 'zlayer-consensus/internal';
import { differenceOf } from '../difference.ts';
import type { ApplyOutcome, ApplyTask } from './apply-requests.ts';

/** Options of {@link compareNodeVersions}. */
export interface CompareNodeVersionsOptions {
  /**
   * A module that exports `initialState` and `apply`, as passed to `startNode`. Every executable must be able to import
   * it.
   */
  readonly module: URL;
  /** The requests to apply, in order, starting from the initial state. */
  readonly requests: readonly unknown[];
  /** Paths of two or more Node.js binaries, such as `process.execPath`. */
  readonly executables: readonly string[];
  /** Command-line flags that the executables need to import the module. Default: none. */
  readonly execArgv?: readonly string[] | undefined;
}

const OPTIONS: OptionRules<CompareNodeVersionsOptions> = {
  module: true,
  requests: true,
  executables: true,
  execArgv: true,
};

/** Makes the child processes resolve packages as this process does. */
const CONDITIONS = process.execArgv.filter((argument) => argument.startsWith('--conditions='));

/** The results from one Node.js version. */
type Applied = Exclude<ApplyOutcome, { error: string }>;

/**
 * Applies the same requests on several versions of Node.js, each in its own process, and compares every result and the
 * final state.
 *
 * ```ts
 * await compareNodeVersions({
 *   module: new URL('./prices.ts', import.meta.url),
 *   requests: [{ price: 100, years: 3 }],
 *   executables: [process.execPath, 'versions/node_modules/node22/bin/node'],
 * });
 * ```
 *
 * @returns The versions, in the order of `executables`.
 * @throws Error that names the first request with a different result, or shows how the final states differ.
 * @throws RangeError if there are fewer than two executables.
 */
export async function compareNodeVersions(options: CompareNodeVersionsOptions): Promise<readonly string[]> {
  checkOptions('compareNodeVersions', options, OPTIONS);
  const { module, requests, executables, execArgv = [] } = options;
  if (executables.length < 2) {
    throw new RangeError('compareNodeVersions needs at least two executables');
  }
  const codec = msgpackCodec();
  const encoded = requests.map((request) => Buffer.from(codec.encodeRequest(request)).toString('base64'));
  const task = { module: module.href, requests: encoded };
  const outcomes = await Promise.all(executables.map((executable) => applyOn(executable, execArgv, task)));
  const [first, ...others] = outcomes;
  for (const other of others) {
    if (first !== undefined) {
      compare(requests, first, other);
    }
  }
  return outcomes.map(({ version }) => version);
}

async function applyOn(execPath: string, execArgv: readonly string[], task: ApplyTask): Promise<Applied> {
  // The program is next to this file and has the same extension, `.ts` or `.js`.
  const program = fileURLToPath(new URL(`apply-requests${extname(import.meta.url)}`, import.meta.url));
  const child = fork(program, { execPath, execArgv: [...CONDITIONS, ...execArgv] });
  const outcome = await new Promise<ApplyOutcome>((resolve, reject) => {
    child.once('message', resolve);
    child.once('error', reject);
    child.once('exit', (code) => resolve({ error: `the process exited with code ${code}` }));
    // A send error is reported through the `exit` or `error` event.
    child.send(task, () => undefined);
  });
  if ('error' in outcome) {
    throw new Error(`${execPath} could not apply the requests: ${outcome.error}`);
  }
  return outcome;
}

function compare(requests: readonly unknown[], one: Applied, other: Applied): void {
  const position = one.results.findIndex((result, at) => result !== other.results[at]);
  if (position !== -1) {
    const [ours, theirs] = [one, other].map(({ results }) => textOf(results[position] ?? null));
    throw new Error(
      `request ${position + 1}, ${inspect(requests[position])}, ` +
        `returns ${ours} on Node.js ${one.version} and ${theirs} on ${other.version}`,
    );
  }
  if (one.state === other.state) {
    return;
  }
  const difference = differenceOf(decode(one.state), decode(other.state)) ?? 'their members are in a different order';
  throw new Error(`the states on Node.js ${one.version} and on ${other.version} differ: ${difference}`);
}

function textOf(result: string | null): string {
  return result === null ? 'an error' : inspect(decode(result));
}

function decode(value: string): unknown {
  return msgpackCodec().decodeResponse(Buffer.from(value, 'base64'));
}
