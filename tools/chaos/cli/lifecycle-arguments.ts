/** The command line of the lifecycle mode. */
import { Argument, Option } from 'commander';
import { createCommand, integer } from '../../shared/command.ts';

const PRODUCTS = ['application', 'sqlite', 'etcd', 'groups'] as const;
const STEPS = ['update', 'rollback', 'evict', 'address', 'volume', 'scale', 'rotate', 'restore'] as const;

export type ProductName = (typeof PRODUCTS)[number];
export type StepName = (typeof STEPS)[number];

export interface LifecycleArguments {
  readonly product: ProductName;
  readonly steps: number;
  readonly kinds: readonly StepName[];
  readonly seed: number;
  /** Writes per second, of all clients combined. */
  readonly rate: number;
  readonly report: string;
}

/** @throws UsageError */
export function parseLifecycleArguments(argv: readonly string[], randomSeed: number): LifecycleArguments {
  const command = createCommand(
    'chaos -- lifecycle',
    'Operates the pods of the Helm chart as Kubernetes would, under checked load. Needs root and helm.',
  )
    .addArgument(new Argument('<product>', 'the product of the chart').choices(PRODUCTS))
    .option('--steps <n>', 'number of steps', integer({ min: 1 }), STEPS.length)
    .addOption(new Option('--kinds <kind...>', 'the steps of each shuffled round').choices(STEPS).default(STEPS, 'all'))
    .option('--seed <n>', 'determines the steps; an even seed uses TLS', integer({ min: 0 }), randomSeed)
    .option('--rate <n>', 'target writes per second, in total', integer({ min: 1 }), 20)
    .option('--report <directory>', 'parent directory of the logs', '.chaos')
    .parse(argv, { from: 'user' });
  return { ...command.opts<LifecycleArguments>(), product: command.processedArgs[0] };
}
