/** Simulates clients with sessions. The oracles check exactly-once application against an independent model. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FIRST_CLIENT_MACHINE } from '../clients/remote-client.ts';
import { runSeed } from '../run/run-seed.ts';

test('applies session requests exactly once under all kinds of faults, even when sessions expire', async () => {
  for (const [seed, sessionTtlMs] of [
    [2, 20_000],
    [7, 20_000],
    [3, 300],
  ] as const) {
    const { outcome, message, counts } = await runSeed({ seed, durationMs: 5000, settings: { sessionTtlMs } });
    assert.deepEqual([outcome, message, counts.ok > 50], ['ok', null, true]);
  }
});

test('keeps all properties for the concurrent calls of real ConsensusClients', async () => {
  for (const seed of [2, 3, 7]) {
    const { outcome, message, history } = await runSeed({ seed, durationMs: 4000, workload: 'clients' });
    const remote = history.filter((call) => call.node > FIRST_CLIENT_MACHINE && call.outcome === 'ok');
    const types = new Set(remote.map(({ input }) => input.type));
    assert.deepEqual([outcome, message, types], ['ok', null, new Set(['write', 'read'])]);
  }
});
