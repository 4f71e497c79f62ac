/** Runs a scenario in a child process and collects its figures. */
import { fork } from 'node:child_process';
import { RpcClient } from '../../shared/rpc.ts';
import type { Figure } from './figure.ts';
import type { Scenario, ScenarioMethods, ScenarioSettings } from './scenario.ts';

const SCENARIO_PROCESS = new URL('../scenario-process.ts', import.meta.url);

/** Generous, because the longest scenarios repeatedly write millions of entries. */
const SCENARIO_TIMEOUT_MS = 24 * 3_600_000;

export interface ScenarioOptions extends ScenarioSettings {
  /** Node.js flags, in addition to those of this process. */
  readonly flags: readonly string[];
  readonly onFigure: (figure: Figure) => void;
}

export interface ScenarioOutcome {
  readonly figures: readonly Figure[];
  readonly seconds: number;
  /** The error that ended the scenario early, or `null`. */
  readonly error: string | null;
}

/** Resolves when the process has exited, even if the scenario failed. */
export async function runScenario({ name }: Scenario, options: ScenarioOptions): Promise<ScenarioOutcome> {
  const { flags, onFigure, ...settings } = options;
  const figures: Figure[] = [];
  let error: string | null = null;
  const startMs = performance.now();
  // Disables development-only checks. The node processes inherit this environment.
  const env = { ...process.env, NODE_ENV: 'production' };
  const child = fork(SCENARIO_PROCESS, { env, execArgv: [...process.execArgv, '--expose-gc', ...flags] });
  const rpc = new RpcClient<ScenarioMethods>(child, (event) => {
    // Figures are the only events that a scenario process sends.
    const figure = event as Figure;
    figures.push(figure);
    onFigure(figure);
  });
  try {
    await rpc.call('measure', { name, ...settings }, SCENARIO_TIMEOUT_MS);
  } catch (failure) {
    error = failure instanceof Error ? failure.message : String(failure);
  }
  await rpc.disconnect();
  return { figures, seconds: (performance.now() - startMs) / 1000, error };
}
