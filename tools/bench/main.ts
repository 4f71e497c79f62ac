/** `npm run bench`: measures every scenario in a process of its own, prints a table and writes the results as JSON. */
import { mkdirSync, rmSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { runCommand } from '../shared/command.ts';
import { findScenario, USUAL_SCENARIOS } from './scenarios.ts';
import { type BenchArguments, parseArguments } from './support/arguments.ts';
import { busyCores, describeMachine } from './support/machine.ts';
import { printProfiles } from './support/print-profiles.ts';
import { type MeasuredScenario, writeResults } from './support/results-file.ts';
import { runScenario } from './support/run-scenario.ts';
import type { Scenario } from './support/scenario.ts';
import { tableHeading, tableRow } from './support/table.ts';

/** The part of its cores from which on a machine is too busy to measure on. */
const BUSY_SHARE = 0.1;

const PROFILE_FOLDER = '.bench/profiles';

async function runAll({ only, jsonPath, isProfiled, ...settings }: BenchArguments): Promise<number> {
  const { repeats, isQuick } = settings;
  const chosen = only.length === 0 ? USUAL_SCENARIOS : only.map(findScenario);
  const machine = describeMachine();
  const startedAt = new Date();
  const { cpu, cores, node, commit } = machine;
  console.log(`${cores} x ${cpu}, Node.js ${node}, commit ${commit ?? 'unknown'}`);
  console.log(`median of ${repeats}${isQuick ? ', quick: the figures are not worth comparing' : ''}`);
  const scenarios: [Scenario, MeasuredScenario][] = [];
  for (const scenario of chosen) {
    const outcome = await runOne(scenario, { ...settings, isProfiled });
    scenarios.push([scenario, outcome]);
    writeResults(jsonPath, { machine, startedAt, settings, scenarios });
  }
  console.log(`\nwritten to ${jsonPath}`);
  return scenarios.every(([, { error }]) => error === null) ? 0 : 1;
}

async function runOne(
  scenario: Scenario,
  { isProfiled, ...settings }: Omit<BenchArguments, 'only' | 'jsonPath'>,
): Promise<MeasuredScenario> {
  const folder = `${PROFILE_FOLDER}/${scenario.name}`;
  if (isProfiled) {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true });
  }
  console.log(tableHeading(scenario.name, scenario.title));
  const busyCoresBefore = await busyCores();
  if (busyCoresBefore > availableParallelism() * BUSY_SHARE) {
    console.log(`other programs keep ${busyCoresBefore.toFixed(1)} cores busy: these figures are too low`);
  }
  const outcome = await runScenario(scenario, {
    ...settings,
    flags: isProfiled ? ['--cpu-prof', `--cpu-prof-dir=${folder}`] : [],
    onFigure: (figure) => console.log(tableRow(figure)),
  });
  if (outcome.error !== null) {
    console.log(`FAILED: ${outcome.error}`);
  }
  if (isProfiled) {
    printProfiles(folder);
  }
  return { ...outcome, busyCoresBefore };
}

await runCommand((argv) => runAll(parseArguments(argv)));
