/** A process that runs seeds, as many as it is asked for. */
import process from 'node:process';
import { answerCommands } from '../../shared/channel.ts';
import type { SimOptions } from '../run/sim-options.ts';
import { runGuarded } from './run-guarded.ts';
import { type SeedSummary, summaryOf } from './seed-summary.ts';

export type SeedCommands = {
  /** `cpuMs`: what the run cost, in ms of a processor. */
  readonly run: { readonly given: SimOptions; readonly answer: SeedSummary & { readonly cpuMs: number } };
};

answerCommands<SeedCommands>({
  async run(options) {
    const before = process.cpuUsage();
    const summary = summaryOf(await runGuarded(options));
    const { user, system } = process.cpuUsage(before);
    return { ...summary, cpuMs: (user + system) / 1000 };
  },
});
