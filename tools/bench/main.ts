/** `npm run bench`: runs each scenario in its own process, prints a table, and writes the results as JSON. */
import { mkdirSync, rmSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { runCommand } from '../shared/command.ts';
import { IS_DELAYED, runDelayed } from './peers/delays.ts';
import { findPeers } from './peers/systems.ts';
import { DEFAULT_SCENARIOS, findScenario } from './scenarios.ts';
import { type BenchArguments, PROGRAMS, parseArguments } from './support/arguments.ts';
import { printProfiles } from './support/cpu-profile.ts';
import { busyCores, describeMachine } from './support/machine.ts';
import { type MeasuredScenario, tableHeading, tableRow, writeResults } from './support/report.ts';
import { runScenario } from './support/run-scenario.ts';
import type { Scenario } from './support/scenario.ts';

/** A warning is printed if other programs use more than this fraction of the cores. */
const BUSY_SHARE = 0.1;

const PROFILE_FOLDER = '.bench/profiles';

async function runAll({ only, jsonPath, isProfiled, ...settings }: BenchArguments): Promise<number> {
  if (settings.hasDelays && !IS_DELAYED) {
    // The build may download modules, which is impossible in the new network namespace.
    findPeers();
    return runDelayed();
  }
  const { repeats, isQuick } = settings;
  const chosen = only.length === 0 ? DEFAULT_SCENARIOS : only.map(findScenario);
  const machine = describeMachine();
  const startedAt = new Date();
  const { cpu, cores, node, commit } = machine;
  console.log(`${cores} x ${cpu}, Node.js ${node}, commit ${commit ?? 'unknown'}`);
  console.log(`median of ${repeats}${isQuick ? '; quick mode, so the results are not comparable' : ''}`);
  const scenarios: [Scenario, MeasuredScenario][] = [];
  for (const scenario of chosen) {
    const outcome = await runOne(scenario, { ...settings, isProfiled });
    scenarios.push([scenario, outcome]);
    writeResults(jsonPath, { machine, startedAt, settings, scenarios });
  }
  console.log(`\nresults written to ${jsonPath}`);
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
    console.log(`warning: other programs are using ${busyCoresBefore.toFixed(1)} cores, so the results are unreliable`);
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

const program = PROGRAMS.get(process.argv[2] ?? '');
if (program === undefined) {
  await runCommand((argv) => runAll(parseArguments(argv)));
} else {
  process.argv.splice(2, 1);
  await import(program);
}
