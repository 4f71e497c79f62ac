import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CallOutcome } from 'zlayer-consensus/toolkit';
import { parseLines } from '../src/call-file.ts';
import { Context } from '../src/context.ts';
import { importLines, type Send, type Tally } from '../src/import-lines.ts';
import { fakeTerminal } from './fake-terminal.ts';

const VALUES = Array.from({ length: 40 }, (_, index) => index);

/** Imports into a cluster whose first batch fails from its eleventh line on. */
function importWithFailure(code: string): { done: Promise<void>; applied: unknown[]; tally: Tally } {
  const applied: unknown[] = [];
  const send: Send = async (calls) => {
    const room = applied.length === 0 ? 10 : calls.length;
    applied.push(...calls.slice(0, room).map(({ input }) => input));
    const failed: CallOutcome = { ok: false, failure: { code, message: 'not now' }, isRepeat: false };
    const outcomes = calls.map(
      (_, at): CallOutcome => (at < room ? { ok: true, value: null, isRepeat: false } : failed),
    );
    return { outcomes, keysKeptMs: 1000, maxKeys: null, inputBytesMax: 1000 };
  };
  const context = new Context({ terminal: fakeTerminal(), signal: new AbortController().signal, json: false });
  const tally = { lineCount: VALUES.length, appliedCount: 0, repeatedCount: 0, failures: [], keysKeptUntilMs: null };
  const lines = parseLines('f', Buffer.from(VALUES.join('\n')), 'line');
  return { done: importLines(context, lines, { send, tally, keys: false, stopOnError: false }), applied, tally };
}

test('the lines that a busy cluster refuses are sent again, before the later ones', async () => {
  const { done, applied, tally } = importWithFailure('BUSY');
  await done;
  assert.deepEqual([applied, tally.appliedCount, tally.failures], [VALUES, VALUES.length, []]);
});

test('a line whose outcome is unknown stops the import, and does not count as failed', async () => {
  const { done, applied, tally } = importWithFailure('INDETERMINATE');
  await assert.rejects(done, { code: 'INDETERMINATE', message: 'line 11: not now' });
  assert.deepEqual([applied.length, tally.failures], [10, []]);
});
