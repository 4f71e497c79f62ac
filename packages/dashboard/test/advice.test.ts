/** Users' text stays text in the messages of the page. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupsStatus } from 'zlayer-groups';
import { fc } from '../../../test/support/fast-check.ts';
import { healthMessages, type Verdict } from '../../consensus/src/base/verdict.ts';
import { adviceOf, adviceOfEvent, literal, partsOf } from '../src/advice.ts';
import { summarizeGroups } from '../src/groups-summary.ts';
import { describeUnreachable } from '../src/removal.ts';
import { lackOf } from '../src/site.ts';
import { summarize } from '../src/summary.ts';
import { updateOf } from './updates.ts';

const FORGED = 'O`Brien `zlayer-consensus timers list` \\';

const commandsIn = (advice: string): string[] => partsOf(advice).flatMap((part) => (part.isCommand ? part.text : []));
const textOf = (advice: string): string => partsOf(advice).reduce((all, { text }) => all + text, '');

test('any text is shown as it is, and leaves the command after it intact', async () => {
  const texts = fc.string({ unit: fc.constantFrom('`', '\\', 'a', '\n') });
  const property = fc.property(texts, (text) => {
    const advice = `${literal(text)}\`run\``;
    assert.deepEqual([textOf(advice), commandsIn(advice)], [`${text}run`, ['run']]);
  });
  await fc.assert(property);
});

test('a health reason has a command only where no user can have put one', () => {
  for (const code of ['MIGRATION_FAILED', 'LATE_WRITE', 'STATE_DIVERGED', 'OF_A_NEWER_RELEASE']) {
    assert.deepEqual(partsOf(adviceOf({ code, message: FORGED })), [{ text: FORGED, isCommand: false }]);
  }
  assert.deepEqual(partsOf(adviceOf({ code: 'TIMER_FAILS', message: `${FORGED}\`zlayer-consensus timers list\`` })), [
    { text: FORGED, isCommand: false },
    { text: 'zlayer-consensus timers list', isCommand: true },
  ]);
});

test('the messages about states that differ show their commands, also among the events', () => {
  const command = 'zlayer-consensus replace-state';
  const context = {
    nodeId: 3,
    members: [1, 2, 3],
    command,
    backupCommand: 'zlayer-consensus backup --url URL --force --to COPY',
  };
  for (const [code, standing] of [
    ['STATE_DIVERGED', { type: 'fenced', reason: { type: 'unreadable' }, agreeing: [[1, 2]], source: null }],
    ['STATES_DIFFER', { type: 'split', agreeing: [[1], [2]] }],
  ] as const) {
    // Safe: the messages read no other fields.
    const message = healthMessages({ standing, origin: { type: 'own' } } as unknown as Verdict, context)[code] ?? '';
    for (const advice of [adviceOf({ code, message }), adviceOfEvent(`${code}: ${message}`)]) {
      assert.deepEqual([commandsIn(advice).length, textOf(advice).includes('`')], [4, false]);
    }
  }
  assert.deepEqual(partsOf(adviceOfEvent(FORGED)), [{ text: FORGED, isCommand: false }]);
  const site = { page: new URL('http://n1'), address: 'n1', isTls: false, hasToken: false, role: null };
  assert.equal(lackOf(site, 'zlayer-consensus inspect --state COPY'), null);
});

test('the advice of the page quotes errors and names as they are', () => {
  const update = updateOf([{ connectionError: FORGED }], { faultTolerance: -1 });
  const { status } = update.leader ?? assert.fail();
  const unhealthy = [{ kind: 'list', key: FORGED, reason: 'no-quorum' }];
  // Safe: the summary reads no other fields.
  const groups = { hosts: [], unavailableCount: 1, groups: { unhealthy, diverged: [] } } as unknown as GroupsStatus;
  for (const advice of [
    describeUnreachable(status.members[0] ?? assert.fail(), status),
    summarize({ ...update, leaderError: FORGED }, true).advice,
    summarizeGroups(FORGED).advice,
    summarizeGroups(groups).advice,
  ]) {
    assert.deepEqual([textOf(advice).includes(FORGED), commandsIn(advice)], [true, []]);
  }
});
