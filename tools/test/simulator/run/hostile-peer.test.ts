import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../../../simulator/run/run-seed.ts';
import type { FaultItem, HostileAct } from '../../../simulator/schedule/fault-item.ts';

const ACTS: readonly HostileAct[] = ['repeat', 'forge', 'ask'];

test('a stranger sends what it likes, a cluster that hears it goes on, and applies nothing of it', async () => {
  const schedule = ACTS.flatMap((act, position): FaultItem[] =>
    [1000, 1500, 2000].map((atMs) => ({
      id: atMs + position,
      atMs,
      action: { type: 'hostile', target: 'any', act, count: 100 },
    })),
  );
  const heard = new Set<string>();
  const trace = (line: string): void => {
    const forged = /<- n4000 ([\w-]+)/.exec(line)?.[1];
    if (forged !== undefined) {
      heard.add(forged);
    }
  };
  const { outcome, message } = await runSeed({ seed: 1, nodes: 3, durationMs: 3000, schedule, trace });
  assert.deepEqual([outcome, message], ['ok', null]);
  // Of what it changed, enough is understood to be of any danger.
  assert.ok(heard.size >= 5, [...heard].join(', '));
});
