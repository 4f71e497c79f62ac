/** A worker process that runs seeds on request. */
import process from 'node:process';
import { serveRpc } from '../../shared/rpc.ts';
import type { SimOptions } from '../run/sim-options.ts';
import { runGuarded, type SeedSummary, summaryOf } from './run-guarded.ts';

export type SeedCommands = {
  /** `cpuMs` is the CPU time that the run took. */
  readonly run: { readonly params: SimOptions; readonly result: SeedSummary & { readonly cpuMs: number } };
};

serveRpc<SeedCommands>({
  async run(options) {
    const before = process.cpuUsage();
    const summary = summaryOf(await runGuarded(options));
    const { user, system } = process.cpuUsage(before);
    return { ...summary, cpuMs: (user + system) / 1000 };
  },
});
