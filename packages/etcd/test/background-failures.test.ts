/** A member reports the failures of its background tasks. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Member } from '../src/member/member.ts';
import { compactByCount, compactPeriodically } from '../src/member/periodic-compaction.ts';
import { bidiStream } from '../src/services/methods.ts';

for (const [code, needsLeader, isEnded] of [
  ['NOT_MEMBER', false, true],
  ['NO_LEADER', true, true],
  ['STATE_DIVERGED', false, true],
  ['NO_LEADER', false, false],
  ['CATCHING_UP', true, false],
  ['DRAINING', true, false],
  ['STARTING', true, false],
  ['DISK_SLOW', true, false],
  ['CLIENT_TLS_INVALID', true, false],
] as const) {
  const stream = `a stream that ${needsLeader ? 'requires' : 'does not require'} a leader`;
  test(`${stream} ${isEnded ? 'fails' : 'continues'} on a member with ${code}`, (t) => {
    t.mock.timers.enable({ apis: ['setInterval'] });
    // A learner still reports a leader after it has lost contact with it.
    const node = { leaderId: () => 1, health: () => ({ reasons: [{ code }] }) };
    const fail = t.mock.fn();
    const listener = { onMessage: () => undefined, finish: async () => undefined, onEnd: () => undefined };
    // The casts are safe: a stream without messages uses no other members of these objects.
    bidiStream({ node } as never, () => listener)({ headers: { hasleader: String(needsLeader) }, fail } as never);
    t.mock.timers.tick(5000);
    assert.equal(fail.mock.callCount(), isEnded ? 1 : 0);
  });
}

test('a jump of the wall clock compacts no revision early', (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const change = t.mock.fn(async () => undefined);
  const member = { state: { revisions: { oldest: 1, newest: 100 } }, node: { isLeader: () => true }, change };
  // Safe: compaction uses no other part of the member.
  t.after(compactPeriodically(member as unknown as Member, 10_000));
  t.mock.timers.tick(1000);
  t.mock.method(Date, 'now', () => Date.UTC(2100, 0));
  t.mock.timers.tick(9000);
  assert.equal(change.mock.callCount(), 0);
  t.mock.timers.tick(1000);
  assert.equal(change.mock.callCount(), 1);
});

test('logs a failed periodic compaction', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const logged = Promise.withResolvers<string>();
  const member = {
    state: { revisions: { oldest: 1, newest: 100 } },
    node: { isLeader: () => true },
    change: () => Promise.reject(new Error('no space')),
    logger: { warn: (_fields: object, message: string) => logged.resolve(message) },
  };
  // Safe: compaction uses no other part of the member.
  t.after(compactByCount(member as unknown as Member, 10));
  t.mock.timers.tick(300_000);
  assert.match(await logged.promise, /revision 90 failed.*no space/);
});
