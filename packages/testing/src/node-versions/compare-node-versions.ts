/** Finds an `apply` that comes to other results on another version of Node.js, before a rolling upgrade does. */
import { fork } from 'node:child_process';
import { extname } from 'node:path';
import { fileURLToPath } from 'node:url';
import { inspect } from 'node:util';
import { msgpackCodec } from 'zlayer-consensus';
import { checkOptionNames, type OptionNames } from 'zlayer-consensus/internal';
import { differenceOf } from '../difference.ts';
import type { ApplyOutcome, ApplyTask } from './apply-requests.ts';

/** What is run, and by which releases of Node.js. */
export interface CompareNodeVersionsOptions {
  /** Has `initialState` and `apply` as exports, as `startNode` gets them. Each Node.js must be able to import it. */
  readonly module: URL;
  /** Applied in this order, from the initial state. */
  readonly requests: readonly unknown[];
  /** Paths of two or more Node.js binaries, such as `process.execPath`. */
  readonly executables: readonly string[];
  /** For each of them, before the program: what it needs to import the module. Default: nothing. */
  readonly execArgv?: readonly string[] | undefined;
}

const OPTIONS: OptionNames<CompareNodeVersionsOptions> = {
  module: true,
  requests: true,
  executables: true,
  execArgv: true,
};

/** Packages are found as they are by this process. */
const CONDITIONS = process.execArgv.filter((argument) => argument.startsWith('--conditions='));

/** What one Node.js came to. */
type Applied = Exclude<ApplyOutcome, { error: string }>;

/**
 * Applies the same requests on several versions of Node.js, each in a process of its own, and compares every result and
 * the state at the end. Resolves with the versions, in the order of `executables`.
 *
 * ```ts
 * await compareNodeVersions({
 *   module: new URL('./prices.ts', import.meta.url),
 *   requests: [{ price: 100, years: 3 }],
 *   executables: [process.execPath, 'versions/node_modules/node22/bin/node'],
 * });
 * ```
 *
 * @throws Error naming the first request with another result, or showing how the states differ
 */
export async function compareNodeVersions(options: CompareNodeVersionsOptions): Promise<readonly string[]> {
  checkOptionNames('compareNodeVersions', options, OPTIONS);
  const { module, requests, executables, execArgv = [] } = options;
  if (executables.length < 2) {
    throw new RangeError('compareNodeVersions needs two executables or more');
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
  // Beside this file, compiled or not.
  const program = fileURLToPath(new URL(`apply-requests${extname(import.meta.url)}`, import.meta.url));
  const child = fork(program, { execPath, execArgv: [...CONDITIONS, ...execArgv] });
  const outcome = await new Promise<ApplyOutcome>((resolve, reject) => {
    child.once('message', resolve);
    child.once('error', reject);
    child.once('exit', (code) => resolve({ error: `it ended with code ${code}` }));
    // Whether it arrives shows in what comes back.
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
        `gives ${ours} on Node.js ${one.version} and ${theirs} on ${other.version}`,
    );
  }
  if (one.state === other.state) {
    return;
  }
  const difference = differenceOf(decode(one.state), decode(other.state)) ?? 'their parts have another order';
  throw new Error(`the states on Node.js ${one.version} and on ${other.version} differ: ${difference}`);
}

function textOf(result: string | null): string {
  return result === null ? 'an error' : inspect(decode(result));
}

function decode(value: string): unknown {
  return msgpackCodec().decodeResponse(Buffer.from(value, 'base64'));
}
