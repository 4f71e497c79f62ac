/** The command line of the fuzzer. */
import { Option } from 'commander';
import { createCommand, decimal, integer } from '../shared/command.ts';
import type { FuzzJob } from './run/target.ts';
import { TARGET_NAMES, type TargetName } from './targets.ts';

const SECONDS = 10;

const DESCRIPTION =
  'Mutates network frames, files and the requests of clients, generates SQL, and feeds them to nodes.';

const EPILOG = `
Exit codes: 0 every input was rejected or handled, 1 usage error, 2 an input caused a failure, 4 the fuzzer crashed.`;

interface Options {
  readonly target?: TargetName;
  readonly seed: number;
  readonly seconds?: number;
  readonly frames?: number;
  readonly from: number;
}

export interface FuzzArguments extends Omit<FuzzJob, 'module'> {
  readonly targets: readonly TargetName[];
}

/** @throws UsageError */
export function parseArguments(argv: readonly string[]): FuzzArguments {
  const { target, seconds, frames, ...rest } = createCommand('fuzz', DESCRIPTION)
    .addOption(new Option('--target <name>', 'run only this target').choices(TARGET_NAMES))
    .option('--seed <n>', 'seed for the recording and the mutations', integer({ min: 0 }), 1)
    .option('--seconds <n>', `time per target (default: ${SECONDS}; unlimited with --frames)`, decimal({ min: 0.1 }))
    .option('--frames <n>', 'number of frames per target', integer({ min: 1 }))
    .option('--from <n>', 'the first frame', integer({ min: 0 }), 0)
    .addHelpText('after', EPILOG)
    .parse(argv, { from: 'user' })
    .opts<Options>();
  return {
    ...rest,
    targets: target === undefined ? TARGET_NAMES : [target],
    frames: frames ?? Number.POSITIVE_INFINITY,
    seconds: seconds ?? (frames === undefined ? SECONDS : Number.POSITIVE_INFINITY),
  };
}
