import assert from 'node:assert/strict';
import { test } from 'node:test';
import { append } from '../../../packages/testing/src/conformance/network/fixture.ts';
import { wouldLead } from '../cluster/hostile-peer.ts';
import { NON_MEMBER } from '../cluster/non-member.ts';
import { runSeed } from '../run/run-seed.ts';
import type { FaultItem, HostileAct } from '../schedule/fault-item.ts';

const ACTS: readonly HostileAct[] = ['repeat', 'forge', 'ask'];

test('stays available and applies nothing when a non-member sends arbitrary messages', async () => {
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
  // Enough of the modified messages must decode for the test to be meaningful.
  assert.ok(heard.size >= 5, [...heard].join(', '));
});

test('never forges entries for a node that would accept them, even after a forged heartbeat made the non-member its leader', () => {
  const message = append(1, 1, 10);
  const hardState = { term: message.term, votedFor: null };
  const verdicts = [null, NON_MEMBER, 1].map((termLeaderId) => wouldLead({ hardState, termLeaderId }, message));
  assert.deepEqual(verdicts, [true, true, false]);
});
