/** Every demo and tool answers `--help`, and rejects an unknown flag with one line. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { COMPILE_CACHE } from '../../test/support/source-flags.ts';
import { PROGRAMS } from '../bench/support/arguments.ts';

const ROOT = join(import.meta.dirname, '../..');

/** These scripts only run other software, or a step of the build. */
const NOT_OURS = new Set(['prepare', 'prepack', 'build', 'fix']);

/** The words that select another program within a script. */
const SUBCOMMANDS: Readonly<Record<string, readonly string[]>> = {
  demo: ['sqlite', 'groups', 'orchestrator', 'etcd'],
  bench: [...PROGRAMS.keys()],
  chaos: ['lifecycle'],
};

function run(folder: string, args: readonly string[]): Promise<{ code: unknown; output: string }> {
  const options = { cwd: join(ROOT, folder), env: { NODE_COMPILE_CACHE: COMPILE_CACHE, ...process.env } };
  return new Promise((resolve) => {
    execFile(process.execPath, args, options, (error, stdout, stderr) =>
      resolve({ code: error?.code ?? 0, output: `${stdout}${stderr}`.trim() }),
    );
  });
}

describe('command lines', { concurrency: 2 }, () => {
  for (const folder of ['.', 'packages/sqlite']) {
    const { scripts }: { scripts: Record<string, string> } = JSON.parse(
      readFileSync(join(ROOT, folder, 'package.json'), 'utf8'),
    );
    for (const [name, script] of Object.entries(scripts).filter(([each]) => !NOT_OURS.has(each))) {
      for (const words of [[], ...(SUBCOMMANDS[name] ?? []).map((word) => [word])]) {
        test([folder, name, ...words].join(' '), async () => {
          const [program, ...args] = [...script.split(' '), ...words];
          assert.equal(program, 'node');
          const help = await run(folder, [...args, '--help']);
          assert.deepEqual([help.code, /^ +(-h, )?--\w/m.test(help.output)], [0, true], help.output);
          const refusal = await run(folder, [...args, '--no-such-flag']);
          assert.notEqual(refusal.code, 0);
          assert.match(refusal.output, /^.*no-such-flag.*$/);
        });
      }
    }
  }
});
