/** The command line of the chaos run. */
import { Option, type Command as Program } from 'commander';
import { createCommand, integer, UsageError } from '../../shared/command.ts';
import { DEFAULT_FAULTS, FAULTS, type FaultName } from '../nemesis/fault.ts';
import { type LifecycleArguments, parseLifecycleArguments } from './lifecycle-arguments.ts';

export type NetworkChoice = 'auto' | 'namespaces' | 'loopback';
export type StateChoice = 'memory' | 'disk';
export type WorkloadChoice = 'keys' | 'locks' | 'groups' | 'sqlite';

export interface ChaosArguments {
  readonly seconds: number;
  /** Empty for a baseline run without faults. */
  readonly nemeses: readonly FaultName[];
  /** True if the nemeses were listed explicitly. An unavailable one is then an error instead of being skipped. */
  readonly isNamed: boolean;
  readonly seed: number;
  readonly nodes: number;
  readonly clients: number;
  /** The target rate of all clients combined. */
  readonly ratePerSecond: number;
  readonly state: StateChoice;
  readonly workload: WorkloadChoice;
  readonly backup?: 'directory' | 's3';
  /** The Node.js of the first nodes. */
  readonly executables: readonly string[];
  readonly network: NetworkChoice;
  /** The time allowed for the cluster to recover after the last fault. */
  readonly healSeconds: number;
  readonly reportDirectory: string;
  readonly isJson: boolean;
  readonly isKeepingData: boolean;
}

export type Command =
  | { readonly type: 'lifecycle'; readonly args: LifecycleArguments }
  | { readonly type: 'clean' }
  | { readonly type: 'plan' | 'run'; readonly args: ChaosArguments };

interface Options extends Pick<ChaosArguments, 'seconds' | 'nodes' | 'clients' | 'state' | 'workload' | 'network'> {
  readonly backup?: 'directory' | 's3';
  readonly node?: string[];
  readonly nemesis: string;
  readonly seed?: number;
  readonly rate: number;
  readonly healSeconds: number;
  readonly report: string;
  readonly json?: true;
  readonly keepData?: true;
  readonly plan?: true;
  readonly clean?: true;
}

const WIDTH = Math.max(...Object.keys(FAULTS).map((name) => name.length)) + 2;

const EPILOG = `
Nemeses:
${Object.entries(FAULTS)
  .map(([name, { title }]) => `  ${name.padEnd(WIDTH)}${title}`)
  .join('\n')}

To operate the Helm chart instead, see npm run chaos -- lifecycle --help.

Exit codes: 0 passed, 1 usage error, 2 safety violation, 3 the healed cluster did not serve in time, 4 a node or the
harness crashed, 5 the checker could not decide, 130 interrupted. The lowest failure code is used.`;

function chaosCommand(): Program {
  return createCommand(
    'chaos',
    'Injects faults into a cluster of real processes, and checks the history of its clients.',
  )
    .option('--seconds <n>', 'duration of the fault phase', integer({ min: 1, max: 86_400 }), 60)
    .option('--nemesis <list>', 'all, none, or a comma-separated list of the nemeses below', 'all')
    .option('--seed <n>', 'seed for faults and operations (default: random)', integer({ min: 0, max: 2 ** 32 - 1 }))
    .option('--nodes <n>', 'number of nodes, 1 to 9', integer({ min: 1, max: 9 }), 5)
    .option('--clients <n>', 'number of concurrent clients, 1 to 100', integer({ min: 1, max: 100 }), 8)
    .option('--rate <n>', 'target operations per second, in total', integer({ min: 1, max: 100_000 }), 200)
    .addOption(
      new Option('--state <kind>', 'rebuild the state from snapshot and log, or store it in LMDB')
        .choices(['memory', 'disk'])
        .default('memory'),
    )
    .addOption(
      new Option('--workload <kind>', 'a key-value map, one contended lock, lists on hosts of groups, or a bank')
        .choices(['keys', 'locks', 'groups', 'sqlite'])
        .default('keys'),
    )
    .addOption(
      new Option(
        '--network <kind>',
        'one namespace per node (Linux, root) or loopback proxies; auto prefers namespaces',
      )
        .choices(['auto', 'namespaces', 'loopback'])
        .default('auto'),
    )
    .addOption(
      new Option('--backup <store>', 'sqlite: end with the loss of all disks, and restore every second').choices([
        'directory',
        's3',
      ]),
    )
    .option('--node <program...>', 'the Node.js executable of each node')
    .option('--heal-seconds <n>', 'time allowed for recovery after the last fault', integer({ min: 1, max: 3600 }), 60)
    .option('--report <directory>', 'parent directory of the reports', '.chaos')
    .option('--json', 'print the results as JSON on standard output')
    .option('--keep-data', 'keep the data directories even if the run passes')
    .option('--plan', 'print the fault schedule for the seed and exit')
    .option('--clean', 'remove what killed runs left behind and exit')
    .addHelpText('after', EPILOG);
}

/**
 * @param randomSeed the seed to use if `argv` has none
 * @throws UsageError
 */
export function parseArguments(argv: readonly string[], randomSeed: number): Command {
  if (argv[0] === 'lifecycle') {
    return { type: 'lifecycle', args: parseLifecycleArguments(argv.slice(1), randomSeed) };
  }
  const values = chaosCommand().parse(argv, { from: 'user' }).opts<Options>();
  if (values.clean) {
    return { type: 'clean' };
  }
  const { seconds, nemesis, seed = randomSeed, nodes, clients, rate, state, workload, network, report } = values;
  if (values.backup !== undefined && workload !== 'sqlite') {
    throw new UsageError('--backup needs --workload sqlite');
  }
  if (state === 'disk' && workload !== 'keys' && workload !== 'locks') {
    throw new UsageError('--state disk needs --workload keys or locks');
  }
  if (values.backup === 's3' && network !== 'loopback') {
    throw new UsageError('--backup s3 needs --network loopback');
  }
  const args: ChaosArguments = {
    seconds,
    nemeses: parseNemeses(nemesis, nodes, workload),
    isNamed: nemesis !== 'all',
    seed,
    nodes,
    clients,
    ratePerSecond: rate,
    state,
    workload,
    ...(values.backup && { backup: values.backup }),
    executables: values.node ?? [],
    network,
    healSeconds: values.healSeconds,
    reportDirectory: report,
    isJson: values.json ?? false,
    isKeepingData: values.keepData ?? false,
  };
  return { type: values.plan ? 'plan' : 'run', args };
}

function parseNemeses(list: string, nodes: number, workload: WorkloadChoice): readonly FaultName[] {
  const applies = (name: FaultName): boolean => (FAULTS[name].workload ?? workload) === workload;
  if (list === 'none') {
    return [];
  }
  if (list === 'all') {
    return DEFAULT_FAULTS.filter((name) => applies(name) && FAULTS[name].minNodes <= nodes);
  }
  const names = list.split(',').map((name) => name.trim());
  const unknown = names.filter((name) => !(name in FAULTS));
  if (unknown.length > 0) {
    throw new UsageError(
      `unknown nemesis ${unknown.map((name) => `'${name}'`).join(', ')}; choose from ${Object.keys(FAULTS).join(', ')}, all, none`,
    );
  }
  // Safe: every name is a key of `FAULTS` (checked above).
  const known = [...new Set(names)] as FaultName[];
  for (const name of known) {
    const { minNodes } = FAULTS[name];
    if (!applies(name)) {
      throw new UsageError(`--nemesis ${name} needs --workload ${FAULTS[name].workload}`);
    }
    if (minNodes > nodes) {
      throw new UsageError(`--nemesis ${name} needs --nodes ${minNodes} or more, got ${nodes}`);
    }
  }
  return known;
}
