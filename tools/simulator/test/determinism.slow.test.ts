/** Tests that a seed always produces the same run, across processes and with or without tracing. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { runSeed } from '../run/run-seed.ts';

const OPTIONS = { seed: 5, durationMs: 4000 };

const first = await runSeed(OPTIONS);

test('produces the same run for the same seed, with or without tracing', async () => {
  const lines: string[] = [];
  const traced = await runSeed({ ...OPTIONS, trace: (line) => lines.push(line) });
  assert.deepEqual({ ...traced }, { ...first });
  assert.ok(lines.length > 100);
});

test('produces a different run for a different seed', async () => {
  const second = await runSeed({ ...OPTIONS, seed: OPTIONS.seed + 1 });
  assert.notEqual(second.hash, first.hash);
});

test('produces the same run when the drawn schedule is passed explicitly', async () => {
  const { schedule } = first;
  const given = await runSeed({ ...OPTIONS, schedule: JSON.parse(JSON.stringify(schedule)), intensity: 0 });
  assert.equal(given.hash, first.hash);
});

test('writes byte-identical traces in two processes', () => {
  const directory = temporaryDirectory();
  const script = join(import.meta.dirname, '../main.ts');
  const traces = ['a', 'b'].map((name) => {
    const traceFile = join(directory, name);
    const args = [
      ...SOURCE_FLAGS,
      script,
      '--seeds',
      '1',
      '--from',
      '5',
      '--duration-ms',
      '4000',
      '--trace',
      traceFile,
    ];
    const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
    assert.equal(status, 0, stderr);
    return readFileSync(traceFile, 'utf8');
  });
  assert.ok((traces[0]?.length ?? 0) > 10_000);
  assert.equal(traces[0], traces[1]);
});

test('produces the same trace twice for a whole run of replicated SQLite', async () => {
  const traces: string[][] = [[], []];
  for (const lines of traces) {
    await runSeed({ workload: 'sqlite', seed: 5, trace: (line) => lines.push(line) });
  }
  assert.deepEqual(traces[0], traces[1]);
});
