/** Starts the process of a scenario and collects what it reports. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { RpcClient } from '../../shared/rpc.ts';
import type { Figure } from './figure.ts';
import type { Scenario, ScenarioCommands, ScenarioSettings } from './scenario.ts';

const SCENARIO_PROCESS = new URL('../scenario-process.ts', import.meta.url);

/** The longest ones fill a log with millions of entries, again and again. */
const SCENARIO_MS = 24 * 3_600_000;

export interface ScenarioOptions extends ScenarioSettings {
  /** For Node.js, in addition to those of this process. */
  readonly flags: readonly string[];
  readonly onFigure: (figure: Figure) => void;
}

export interface ScenarioOutcome {
  readonly figures: readonly Figure[];
  readonly seconds: number;
  /** Why not everything was measured; `null` when it was. */
  readonly error: string | null;
}

/** Resolves when the process has ended, also when the scenario failed. */
export async function runScenario({ name }: Scenario, options: ScenarioOptions): Promise<ScenarioOutcome> {
  const { flags, onFigure, ...settings } = options;
  const figures: Figure[] = [];
  let error: string | null = null;
  const startMs = performance.now();
  // Without the checks that only development has. The nodes that the scenario starts inherit it.
  const env = { ...process.env, NODE_ENV: 'production' };
  const child = fork(SCENARIO_PROCESS, { env, execArgv: [...process.execArgv, '--expose-gc', ...flags] });
  const ended = once(child, 'exit');
  const asker = new RpcClient<ScenarioCommands>(child, (news) => {
    // A scenario says nothing else unasked.
    const figure = news as Figure;
    figures.push(figure);
    onFigure(figure);
  });
  try {
    await asker.call('measure', { name, ...settings }, SCENARIO_MS);
  } catch (failure) {
    error = failure instanceof Error ? failure.message : String(failure);
  }
  if (child.connected) {
    child.disconnect();
  }
  await ended;
  return { figures, seconds: (performance.now() - startMs) / 1000, error };
}
