/** Every reachable verdict with every event. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  checkTransition,
  countsInMajority,
  healthMessages,
  mayBeSource,
  mayOverwrite,
  mayServe,
  mayTakeStateOf,
  nextVerdict,
  TRUSTED,
  UNREADABLE,
  type Verdict,
  type VerdictEvent,
} from '../../src/base/verdict.ts';
import { decodeVerdict, encodeVerdict, parseVerdict } from '../../src/codec/stored-verdict.ts';

const AT = { term: 1, index: 5 };
const MAJORITY = { at: AT, method: 'm', value: 'other' };

const EVENTS = {
  agreed: { type: 'agreed', at: AT },
  agreedEarlier: { type: 'agreed', at: { term: 1, index: 4 } },
  split: { type: 'split', at: AT, agreeing: [[1], [2]] },
  outvoted: { type: 'outvoted', majority: MAJORITY, agreeing: [[2, 3], [1]] },
  saved: { type: 'saved', location: 'fenced.backup' },
  copied: { type: 'copied', currentBackup: 'split.backup' },
  replacing: { type: 'replacing', source: 2, currentBackup: null },
  accepted: { type: 'accepted' },
} as const satisfies Record<string, VerdictEvent>;

/** Marks an event that violates an invariant. */
const INVALID = '!';

/**
 * The state after each event, in the order of `EVENTS`; `=` is no change. A state is its standing (T, S or F), followed by
 * `s` if a fenced state is saved, `r` if it is being replaced, `c` for a copy, and `o` if the copy's original is saved.
 */
const TRANSITIONS: Readonly<Record<string, string>> = {
  T: '    = =   S  F    =     Tc    Fr    =',
  Tc: '   T T   Sc Fc   =     =     Frc   T',
  S: '    T =   =  F    =     Sco   Fr    T',
  Sc: '   T =   =  Fc   =     Sco   Frc   T',
  Sco: '  T =   =  Fco  =     =     Frco  T',
  F: '    = =   =  =    Fs    !     Fr    T',
  Fc: '   = =   =  =    Fsc   !     Frc   T',
  Fco: '  = =   =  =    Fsco  !     Frco  T',
  Fs: '   = =   =  =    =     Fsco  Fsr   T',
  Fsc: '  = =   =  =    =     Fsco  Fsrc  T',
  Fsco: ' = =   =  =    =     =     Fsrco T',
  Fr: '   = =   =  =    Fsr   !     =     T',
  Frc: '  = =   =  =    Fsrc  !     =     T',
  Frco: ' = =   =  =    Fsrco !     =     T',
  Fsr: '  = =   =  =    =     Fsrco =     T',
  Fsrc: ' = =   =  =    =     Fsrco =     T',
  Fsrco: '= =   =  =    =     =     =     T',
};

function nameOf({ standing, origin }: Verdict): string {
  const marks = [
    standing.type.charAt(0).toUpperCase(),
    standing.type === 'fenced' && standing.savedAs !== null && 's',
    standing.type === 'fenced' && standing.source !== null && 'r',
    origin.type === 'copy' && 'c',
    origin.type === 'copy' && origin.originalSavedAs !== null && 'o',
  ];
  return marks.filter(Boolean).join('');
}

/** Returns `null` if the event violates an invariant. */
function step(verdict: Verdict, event: VerdictEvent): Verdict | null {
  const next = nextVerdict(verdict, event);
  try {
    checkTransition(verdict, event, next);
    return next;
  } catch {
    return null;
  }
}

function reachable(): Verdict[] {
  const found = new Map([TRUSTED, UNREADABLE].map((verdict) => [JSON.stringify(verdict), verdict]));
  for (const verdict of found.values()) {
    for (const next of Object.values(EVENTS).flatMap((event) => step(verdict, event) ?? [])) {
      found.set(JSON.stringify(next), next);
    }
  }
  return [...found.values()];
}

function after(...events: readonly VerdictEvent[]): Verdict {
  return events.reduce(nextVerdict, TRUSTED);
}

test('every event changes every reachable verdict as the table says', () => {
  assert.deepEqual(new Set(reachable().map(nameOf)), new Set(Object.keys(TRANSITIONS)));
  for (const verdict of reachable()) {
    const name = nameOf(verdict);
    const row = Object.values(EVENTS).map((event) => {
      const next = step(verdict, event);
      if (next === null) {
        return INVALID;
      }
      return nameOf(next) === name ? '=' : nameOf(next);
    });
    assert.deepEqual(row, TRANSITIONS[name]?.trim().split(/ +/), name);
  }
});

test('the permissions of every verdict follow from its state', () => {
  for (const verdict of reachable()) {
    const name = nameOf(verdict);
    assert.equal(mayServe(verdict), !name.includes('F'), name);
    assert.equal(countsInMajority(verdict), name === 'T' || name === 'S', name);
    assert.equal(mayBeSource(verdict), !name.includes('o'), name);
    assert.equal(mayOverwrite(verdict, null), /^(T|Fs)/.test(name), name);
    assert.equal(mayOverwrite(verdict, 'current.backup'), /^(T|S|Fs)/.test(name), name);
    assert.deepEqual([mayTakeStateOf(verdict, 2), mayTakeStateOf(verdict, 3)], [name.startsWith('Fsr'), false], name);
  }
});

test('a copy that is fenced after a split names its original, and must save its later writes too', () => {
  const verdict = after(EVENTS.split, EVENTS.copied, EVENTS.outvoted);
  const { STATE_DIVERGED } = healthMessages(verdict, {
    nodeId: 1,
    members: [1, 2, 3],
    command: 'replace-state',
    backupCommand: 'backup',
  });
  assert.match(STATE_DIVERGED ?? '', /its own state is saved as split\.backup/);
  assert.doesNotMatch(STATE_DIVERGED ?? '', /--from 1/);
  assert.equal(mayOverwrite(verdict, null), false);
});

test('a split keeps its position, and takes only sets of nodes that are no less complete', () => {
  const later = { type: 'split', at: { term: 2, index: 9 } } as const;
  const verdict = after(EVENTS.split, { ...later, agreeing: [[1], [2], [3]] });
  assert.deepEqual(verdict.standing, { type: 'split', at: AT, agreeing: [[1], [2], [3]] });
  assert.equal(nextVerdict(verdict, { ...later, agreeing: [[1], [3]] }), verdict);
});

test('the invariants reject a fence that ends by itself, and a forgotten origin or backup', () => {
  const fenced = after(EVENTS.outvoted);
  const copy = after(EVENTS.split, EVENTS.copied);
  const forgetful = after(EVENTS.copied, EVENTS.split);
  assert.throws(() => checkTransition(fenced, EVENTS.agreed, TRUSTED), { invariant: 'I11' });
  assert.throws(() => checkTransition(copy, EVENTS.outvoted, fenced), { invariant: 'I11' });
  assert.throws(() => checkTransition(copy, EVENTS.split, forgetful), { invariant: 'I11' });
  assert.throws(() => checkTransition(nextVerdict(fenced, EVENTS.saved), EVENTS.split, fenced), { invariant: 'I12' });
});

test('every verdict survives being stored, in the form of 0.2.0 unless it is a fenced copy', () => {
  for (const verdict of reachable()) {
    const stored = encodeVerdict(verdict);
    assert.deepEqual(decodeVerdict(stored && parseVerdict(JSON.stringify(stored))), verdict);
    assert.ok(stored?.version === undefined || /^F.*c/.test(nameOf(verdict)), nameOf(verdict));
  }
});

test('the verdicts that release 0.2.0 has stored still load', () => {
  const none = { divergedFrom: null, splitAt: null, agreeing: [], isCopy: false, backup: null, source: null };
  const operator = { divergedFrom: { at: AT, method: 'none', value: '' }, source: 2 };
  for (const [fields, name] of [
    [{ isCopy: true }, 'Tc'],
    [{ splitAt: AT }, 'S'],
    [{ splitAt: AT, isCopy: true }, 'Sc'],
    [{ splitAt: AT, isCopy: true, backup: 'b' }, 'Sco'],
    [{ divergedFrom: MAJORITY }, 'F'],
    [{ divergedFrom: MAJORITY, backup: 'b' }, 'Fs'],
    [{ divergedFrom: MAJORITY, backup: 'b', isCopy: true }, 'Fsco'],
    [operator, 'Fr'],
    [{ ...operator, backup: 'b' }, 'Fsr'],
    [{ ...operator, backup: 'b', isCopy: true }, 'Fsrco'],
  ] as const) {
    assert.equal(nameOf(decodeVerdict(parseVerdict(JSON.stringify({ ...none, ...fields })))), name);
  }
});
