/** `npm run fuzz`: feeds mutated bytes to every decoder, and mutated requests and random SQL to nodes. See docs/internals/verification.md. */
import { runCommand } from '../shared/command.ts';
import { formatRow } from '../shared/table.ts';
import { parseArguments } from './fuzz-arguments.ts';
import { runTarget, type TargetResult } from './run/run-target.ts';
import { TARGETS } from './targets.ts';

const EXIT_FOUND = 2;
const HEADINGS = ['target', 'rejected', 'accepted', 'seconds', 'peak MiB'];
const WIDTHS = [12, 10, 10, 7, 11];

await runCommand(async (argv) => {
  const { targets, ...options } = parseArguments(argv);
  console.log(formatRow(HEADINGS, WIDTHS));
  let exitCode = 0;
  for (const target of targets) {
    const result = await runTarget({ module: TARGETS[target], ...options });
    console.log(formatRow([target, ...countsOf(result)], WIDTHS));
    const totals = Object.entries(result.totals).map(([name, total]) => `${name} ${total}`);
    if (totals.length > 0) {
      console.log(`  ${totals.sort().join(', ')}`);
    }
    if (result.finding !== null) {
      const { frame, message } = result.finding;
      console.error(`frame ${frame} of ${target}, seed ${options.seed}: ${message}`);
      console.error(`  replay: npm run fuzz -- --target ${target} --seed ${options.seed} --from ${frame} --frames 1`);
      exitCode = EXIT_FOUND;
    }
  }
  return exitCode;
});

function countsOf({ rejected, accepted, seconds, memoryMib }: TargetResult): readonly string[] {
  return [rejected, accepted, Math.round(seconds), memoryMib].map(String);
}
