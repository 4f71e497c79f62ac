/** Runs the simulator from the command line: see `--help` and docs/internals/simulator.md. */

import { availableParallelism } from 'node:os';
import { performance } from 'node:perf_hooks';
import process from 'node:process';
import { EXIT_CODES as COMMON_CODES, runCommand } from '../shared/command.ts';
import { replayCommand, reportFailure, shrinkCommand, traceSeed } from './cli/failure-report.ts';
import { type SeedSummary, summaryOf } from './cli/run-guarded.ts';
import { runSeeds } from './cli/run-seeds.ts';
import { RunTotals } from './cli/run-totals.ts';
import { parseArguments, type SimArguments } from './cli/sim-arguments.ts';

/** The more certainly a failure indicates a bug in the library, the lower its code. */
const EXIT_CODES = { ...COMMON_CODES, safety: 2, liveness: 3, gaps: 5 } as const;

const PROGRESS_EVERY_MS = 5000;

const print = (text: string): void => console.error(text);

class Session {
  readonly #args: SimArguments;
  readonly #startedMs = performance.now();
  readonly #failures: SeedSummary[] = [];
  readonly #totals = new RunTotals();
  #virtualMs = 0;
  #undecided = 0;
  #printedMs = 0;

  constructor(args: SimArguments) {
    this.#args = args;
  }

  async run(): Promise<number> {
    const { traceFile, seeds } = this.#args;
    if (traceFile !== null && seeds === 1) {
      await this.#runTraced(traceFile);
    } else {
      await runSeeds({ ...this.#args, onSeed: (summary) => this.#onSeed(summary) });
    }
    this.#printProgress();
    const gaps = this.#totals.gaps(this.#args.options);
    print([this.#totals.format(), ...gaps].join('\n'));
    const [first] = this.#failures;
    if (first !== undefined) {
      await this.#explain(first);
    }
    if (this.#args.isJson) {
      console.log(JSON.stringify(this.#json(), null, 2));
    }
    const codes = [...this.#failures.map(({ outcome }) => EXIT_CODES[outcome]), ...gaps.map(() => EXIT_CODES.gaps)];
    return codes.length === 0 ? EXIT_CODES.ok : Math.min(...codes);
  }

  async #runTraced(traceFile: string): Promise<void> {
    const { options, from } = this.#args;
    this.#onSeed(summaryOf(await traceSeed({ ...options, seed: from }, traceFile)));
    print(`the trace is in ${traceFile}`);
  }

  #onSeed(summary: SeedSummary): boolean {
    this.#totals.add(summary);
    this.#virtualMs += summary.atMs;
    if (summary.isUndecided) {
      this.#undecided += 1;
    }
    if (summary.outcome !== 'ok') {
      this.#failures.push(summary);
      print(`seed ${summary.seed}: ${summary.outcome}: ${summary.message ?? ''}`);
      print(`  replay: ${replayCommand(this.#args, summary.seed)}`);
    }
    if (performance.now() - this.#printedMs > PROGRESS_EVERY_MS) {
      this.#printProgress();
    }
    return (summary.outcome === 'ok' || this.#args.keepGoing) && this.#totals.cpuMinutes < this.#args.cpuMinutes;
  }

  #printProgress(): void {
    this.#printedMs = performance.now();
    const seconds = (this.#printedMs - this.#startedMs) / 1000;
    const hours = this.#virtualMs / 3_600_000;
    const { seeds, cpuMinutes } = this.#totals;
    const limit = Number.isFinite(this.#args.seeds) ? ` of ${this.#args.seeds}` : '';
    const undecided = this.#undecided === 0 ? '' : `, ${this.#undecided} undecided`;
    print(
      `${seeds}${limit} seeds, ${(seeds / seconds).toFixed(1)} seeds/s, ${cpuMinutes.toFixed(1)} CPU minutes, ` +
        `${hours.toFixed(2)} virtual hours, ${this.#failures.length} failed${undecided}`,
    );
  }

  async #explain({ seed, outcome, property, nodes, faults }: SeedSummary): Promise<void> {
    print(`\nseed ${seed} failed (${outcome}): ${property ?? ''}; ${nodes} nodes, ${faults} faults`);
    const { traceFile, scheduleFile, timelineFile, result } = await reportFailure(this.#args, seed, print);
    print(result.message ?? 'the failure did not reproduce, so the run is not deterministic');
    print(`trace:    ${traceFile}`);
    print(`schedule: ${scheduleFile} (${result.schedule.length} faults)`);
    if (timelineFile !== null) {
      print(`timeline: ${timelineFile}`);
    }
    print(`replay:   ${replayCommand(this.#args, seed)}`);
    print(`shrink:   ${shrinkCommand(this.#args, scheduleFile)}`);
  }

  #json(): object {
    const seconds = (performance.now() - this.#startedMs) / 1000;
    return {
      seeds: this.#totals.seeds,
      from: this.#args.from,
      seconds,
      virtualHours: this.#virtualMs / 3_600_000,
      undecided: this.#undecided,
      cpuMinutes: this.#totals.cpuMinutes,
      situations: Object.fromEntries(this.#totals.situations),
      exemptions: Object.fromEntries(this.#totals.exemptions),
      failures: this.#failures,
    };
  }
}

// The workers exit when their IPC channel to this process closes.
for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.on(signal, () => process.exit(EXIT_CODES.interrupted));
}

await runCommand((argv) => new Session(parseArguments(argv, availableParallelism())).run());
