import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { setInterval } from 'node:timers/promises';
import { runIdOf } from '../../chaos/cleanup/run-id.ts';
import { leftoversOf } from '../../chaos/cleanup/sweep.ts';
import type { ChaosResult } from '../../chaos/report/result.ts';
import { ChaosCommand, withReports } from './chaos-command.ts';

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
      const command = new ChaosCommand([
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
      const runId = runIdOf(command.pid);
      assert.equal(await command.ends(), 0, command.stderr);
      const result = JSON.parse(command.output) as ChaosResult;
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
      const command = new ChaosCommand([...LONG, '--report', reports]);
      const runId = runIdOf(command.pid);
      await command.waitForLine('started 3 nodes');
      assert.ok(leftoversOf(runId).length > 4, 'the run should have created resources');
      command.process.kill('SIGINT');
      assert.equal(await command.ends(), 130);
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('cleans up on SIGTERM during setup', async () => {
    await withReports(async (reports) => {
      const command = new ChaosCommand([...LONG, '--report', reports]);
      const runId = runIdOf(command.pid);
      await command.waitForLine('nemeses:');
      command.process.kill('SIGTERM');
      assert.equal(await command.ends(), 130);
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('cleans up after SIGKILL, including a paused node', async () => {
    await withReports(async (reports) => {
      const options = [...SMALL, '--seconds', '60', '--nemesis', 'pause', '--report', reports];
      const command = new ChaosCommand(options);
      const runId = runIdOf(command.pid);
      await command.waitForLine('SIGSTOP');
      assert.ok(leftoversOf(runId).length > 4, 'the run should have created resources');
      command.process.kill('SIGKILL');
      assert.equal(await command.ends(), null);
      await untilNothingIsLeft(runId);
      assert.deepEqual(leftoversOf(runId), []);
    });
  });

  test('explains an invalid option and exits with 1', async () => {
    const command = new ChaosCommand(['--nemesis', 'meteor']);
    assert.equal(await command.ends(), 1);
    assert.match(command.stderr, /unknown nemesis 'meteor'.*\n\(--help lists all options/);
  });

  test('prints the same schedule for the same seed', async () => {
    const plans = [1, 2].map(async () => {
      const command = new ChaosCommand(['--plan', '--seed', '77', '--seconds', '30']);
      assert.equal(await command.ends(), 0);
      return command.output;
    });
    const [one, two] = await Promise.all(plans);
    assert.equal(one, two);
    assert.ok((one ?? '').split('\n').length > 10);
  });
});
