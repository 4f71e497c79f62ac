import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { formatHistory, type HistoryEvent } from 'zlayer-consensus-testing/linearizability';
import { RpcClient } from '../../shared/rpc.ts';
import { ownRunId, workDirectory } from '../cleanup/run-id.ts';
import type { KeyInput, KeyOutput } from '../keys/operations.ts';
import type { CheckReport } from '../report/result.ts';
import type { CheckCommands } from '../run/check-process.ts';
import { Launcher } from '../support/launch.ts';
import { withReports } from './with-reports.ts';

type Event = HistoryEvent<KeyInput, KeyOutput>;

/** Returns an acknowledged write followed by a read that observes `seen`. */
function history(seen: number | null): readonly Event[] {
  return [
    { type: 'invoke', id: 0, at: 1, process: 'c1', input: { type: 'put', key: 'g0/a', value: 7 } },
    { type: 'ok', id: 0, at: 2, output: null },
    { type: 'invoke', id: 1, at: 3, process: 'final 1', input: { type: 'list', prefix: 'g0/' } },
    { type: 'ok', id: 1, at: 4, output: seen === null ? [] : [['g0/a', seen]] },
  ];
}

async function check(events: readonly Event[], directory: string): Promise<CheckReport> {
  const historyFile = join(directory, 'history.jsonl');
  writeFileSync(historyFile, formatHistory(events));
  const launcher = await Launcher.open(ownRunId());
  const child = launcher.launch({ module: 'run/check-process.ts', logFile: join(directory, 'checker.log') });
  try {
    const violationFile = join(directory, 'violation.html');
    const given = { historyFile, workload: 'keys', violationFile, limitMs: 20_000 } as const;
    return await new RpcClient<CheckCommands>(child).call('check', given, 60_000);
  } finally {
    child.kill('SIGKILL');
    await once(child, 'exit');
    await rm(workDirectory(ownRunId()), { recursive: true, force: true });
  }
}

describe('the history checker process', { timeout: 120_000 }, () => {
  test('accepts a history whose final read observes the acknowledged write', async () => {
    await withReports(async (directory) => {
      const { verdict, operations, violationFile } = await check(history(7), directory);
      assert.deepEqual(
        { verdict, operations, violationFile },
        { verdict: 'linearizable', operations: 2, violationFile: null },
      );
    });
  });

  test('detects a lost write and renders a timeline of it', async () => {
    await withReports(async (directory) => {
      const { verdict, violationFile } = await check(history(null), directory);
      assert.equal(verdict, 'violation');
      assert.ok(violationFile !== null && existsSync(violationFile));
      assert.match(readFileSync(violationFile, 'utf8'), /Chaos: not linearizable/);
    });
  });
});
