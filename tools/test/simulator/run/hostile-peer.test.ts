import assert from 'node:assert/strict';
import { test } from 'node:test';
import { append } from '../../../../packages/testing/src/conformance/network-world.ts';
import { STRANGER } from '../../../../packages/testing/src/simulated/network/stranger.ts';
import { runSeed } from '../../../simulator/run/run-seed.ts';
import type { FaultItem, HostileAct } from '../../../simulator/schedule/fault-item.ts';
import { wouldLead } from '../../../simulator/world/hostile-peer.ts';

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

test('a stranger sends no entries to a node that would take them, also if its own heartbeat has made it the leader', () => {
  const message = append(1, 1, 10);
  const hardState = { term: message.term, votedFor: null };
  const verdicts = [null, STRANGER, 1].map((termLeaderId) => wouldLead({ hardState, termLeaderId }, message));
  assert.deepEqual(verdicts, [true, true, false]);
});
