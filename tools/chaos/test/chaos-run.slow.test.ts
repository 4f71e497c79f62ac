import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { setInterval } from 'node:timers/promises';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { runIdOf } from '../cleanup/run-id.ts';
import { leftoversOf } from '../cleanup/sweep.ts';
import type { ChaosResult } from '../report/result.ts';
import { withReports } from './with-reports.ts';

const MAIN = new URL('../main.ts', import.meta.url);

const SMALL = ['--nodes', '3', '--clients', '4', '--rate', '100', '--seed', '1'];

/** All nemeses, so that the run creates processes, namespaces, mounts and proxies where the machine supports them. */
const LONG = [...SMALL, '--seconds', '120', '--nemesis', 'all'];

/** Waits until the watcher of a killed run has removed all its resources. */
async function untilNothingIsLeft(runId: string): Promise<void> {
  const deadlineMs = performance.now() + 20_000;
  for await (const _ of setInterval(20)) {
    const left = leftoversOf(runId);
    if (left.length === 0) {
      return;
    }
    assert.ok(performance.now() < deadlineMs, `not cleaned up: ${left.join(', ')}`);
  }
}

describe('a chaos run', { timeout: 240_000 }, () => {
  test('passes all checks after a few seconds of killing nodes', async () => {
    await withReports(async (reports) => {
      const command = new NodeProcess(null, [
        MAIN,
        ...SMALL,
        '--seconds',
        '3',
        '--nemesis',
        'kill',
        '--json',
        '--keep-data',
        '--report',
        reports,
      ]);
      const runId = runIdOf(command.child.pid ?? 0);
      assert.equal((await command.exit)[0], 0, command.stderr);
      const result = JSON.parse(command.stdout) as ChaosResult;
      assert.equal(result.outcome, 'ok');
      assert.equal(result.check?.verdict, 'linearizable');
      assert.ok(result.faults.length > 0 && result.faults.every(({ what }) => what.startsWith('kill -9 node')));
      assert.ok(result.acknowledgedWrites > 25, `only ${result.acknowledgedWrites} writes`);
      assert.equal(result.replicas.length, 3);
      assert.equal(new Set(result.replicas.map(({ digest }) => digest)).size, 1);
      assert.ok(result.counts.ok > result.acknowledgedWrites);
      const [folder = ''] = await readdir(reports);
      for (const file of ['report.html', 'report.json', 'history.jsonl', 'node-1.log', 'data/slot-1/node-1']) {
        assert.ok(existsSync(join(reports, folder, file)), file);
      }
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('cleans up on SIGINT', async () => {
    await withReports(async (reports) => {
      const command = new NodeProcess(null, [MAIN, ...LONG, '--report', reports]);
      const runId = runIdOf(command.child.pid ?? 0);
      await command.whenPrinted(/started 3 nodes/);
      assert.ok(leftoversOf(runId).length > 4, 'the run should have created resources');
      command.child.kill('SIGINT');
      assert.equal((await command.exit)[0], 130);
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('cleans up on SIGTERM during setup', async () => {
    await withReports(async (reports) => {
      const command = new NodeProcess(null, [MAIN, ...LONG, '--report', reports]);
      const runId = runIdOf(command.child.pid ?? 0);
      await command.whenPrinted(/nemeses:/);
      command.child.kill('SIGTERM');
      assert.equal((await command.exit)[0], 130);
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('cleans up after SIGKILL, including a paused node', async () => {
    await withReports(async (reports) => {
      const options = [...SMALL, '--seconds', '60', '--nemesis', 'pause', '--report', reports];
      const command = new NodeProcess(null, [MAIN, ...options]);
      const runId = runIdOf(command.child.pid ?? 0);
      await command.whenPrinted(/SIGSTOP/);
      assert.ok(leftoversOf(runId).length > 4, 'the run should have created resources');
      command.child.kill('SIGKILL');
      assert.equal((await command.exit)[0], null);
      await untilNothingIsLeft(runId);
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('explains an invalid option and exits with 1', async () => {
    const command = new NodeProcess(null, [MAIN, '--nemesis', 'meteor']);
    assert.equal((await command.exit)[0], 1);
    assert.match(command.stderr, /unknown nemesis 'meteor'.* \(--help lists all options/);
  });

  test('prints the same schedule for the same seed', async () => {
    const plans = [1, 2].map(async () => {
      const command = new NodeProcess(null, [MAIN, '--plan', '--seed', '77', '--seconds', '30']);
      assert.equal((await command.exit)[0], 0);
      return command.stdout;
    });
    const [one, two] = await Promise.all(plans);
    assert.equal(one, two);
    assert.ok((one ?? '').split('\n').length > 10);
  });
});
