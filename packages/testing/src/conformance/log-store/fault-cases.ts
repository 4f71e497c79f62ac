/** Log store cases for disk errors: a failed write is never acknowledged, and no later write is accepted. */
import assert from 'node:assert/strict';
import { logId } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectCode, expectRejection, messagesOf } from '../expect.ts';
import type { FixtureFault } from '../fixture.ts';
import { sampleEntries, sampleLog } from '../sample-entries.ts';
import type { LogStoreContext } from './context.ts';
import { expectOneOf, IssuedWrites, writeAll } from './context.ts';
import { describeWrite, issueWrite, type LogModel, type LogWrite } from './log-model.ts';

/**
 * The writes into which the cases inject a disk error. None of them is a no-op, even after the earlier writes in this
 * list, so each must access the disk.
 */
const WRITES: readonly LogWrite[] = [
  { type: 'append', entries: sampleEntries(2, 12, 20, 500) },
  { type: 'save-hard-state', hardState: { term: 5, votedFor: 3, promiseMs: 1500, lostUpTo: null } },
  { type: 'truncate', fromIndex: 8 },
  { type: 'purge', upTo: logId(2, 4) },
  { type: 'save-identity', clusterId: 'cluster-1' },
];

/** The initial contents of the store. */
const BEFORE: readonly LogWrite[] = [
  { type: 'save-hard-state', hardState: { term: 2, votedFor: 7, promiseMs: 1500, lostUpTo: null } },
  { type: 'append', entries: sampleLog() },
];

/** Cases that need the `faults` capability. */
export const faultChecks: Checks<LogStoreContext> = {
  'rejects all writes from a write error until it is reopened': (context) => failsEachWrite(context, 'write'),

  'rejects all writes from a sync error until it is reopened': (context) => failsEachWrite(context, 'sync'),

  'rejects all writes from a disk-full error until it is reopened': (context) => failsEachWrite(context, 'full'),

  'reports a full disk in the error message': async (context) => {
    context.failNext('full');
    await assert.rejects(
      () => context.store.append(sampleLog()),
      (error: unknown) => {
        assert.match(messagesOf(error), /ENOSPC|space|full/i);
        return true;
      },
    );
    context.clearFaults();
  },

  'retains the writes before a failed one, and rejects all writes queued after it': async (context) => {
    for (const fault of ['write', 'sync', 'full'] as const) {
      for (let healthy = 0; healthy < WRITES.length; healthy += 1) {
        await context.withNewContext((fresh) => failsAfterSome(fresh, fault, healthy));
      }
    }
  },

  'retains its data after a disk error during open': async (context) => {
    const model = await writeAll(context, [...BEFORE, ...WRITES]);
    for (const fault of ['write', 'sync', 'full'] as const) {
      await context.makeNext();
      context.failNext(fault);
      // The store does not have to write anything in `open`, so the call may succeed.
      await context.open().catch((error: unknown) => expectCode(error, 'STORAGE'));
      context.clearFaults();
      await context.reopen();
      await expectOneOf(context, [model]);
    }
  },

  'can be created after a disk error during the first attempt': async (context) => {
    for (const fault of ['write', 'sync', 'full'] as const) {
      await context.withUnopenedContext(async (fresh) => {
        fresh.failNext(fault);
        await expectRejection(() => fresh.open(), 'STORAGE');
        fresh.clearFaults();
        await fresh.reopen();
        const model = await writeAll(fresh, [...BEFORE, ...WRITES]);
        await fresh.reopen();
        await expectOneOf(fresh, [model]);
      });
    }
  },
};

/** Makes each write fail, using a new fixture each time. */
async function failsEachWrite(context: LogStoreContext, fault: FixtureFault): Promise<void> {
  for (const write of WRITES) {
    await context.withNewContext((fresh) => failsOne(fresh, fault, write));
  }
}

async function failsOne(context: LogStoreContext, fault: FixtureFault, write: LogWrite): Promise<void> {
  const before = await writeAll(context, BEFORE);
  context.failNext(fault);
  const outcome = await outcomeOf(issueWrite(context, write));
  assert.ok(outcome !== null, `${describeWrite(write)} resolved although the disk failed`);
  expectCode(outcome, 'STORAGE');
  // The store must keep rejecting writes after the disk has recovered, because the store no longer knows what is on the
  // disk.
  context.clearFaults();
  for (const later of WRITES) {
    await expectRejection(() => issueWrite(context, later), 'STORAGE');
  }
  await context.reopen();
  const model = await expectOneOf(context, [before, before.after(write)]);
  await expectWritable(context, model);
}

async function failsAfterSome(context: LogStoreContext, fault: FixtureFault, healthy: number): Promise<void> {
  const before = await writeAll(context, [...BEFORE, ...WRITES.slice(0, healthy)]);
  context.failNext(fault);
  const issued = new IssuedWrites(context, before, WRITES.slice(healthy));
  const outcomes = await Promise.all(issued.promises.map(outcomeOf));
  context.clearFaults();
  const firstFailed = outcomes.findIndex((outcome) => outcome !== null);
  assert.ok(firstFailed !== -1, 'no write was rejected although the disk failed');
  for (const outcome of outcomes.slice(firstFailed)) {
    assert.ok(outcome !== null, 'a write resolved although an earlier write failed');
    expectCode(outcome, 'STORAGE');
  }
  const possible = issued.possible();
  await context.reopen();
  await expectWritable(context, await expectOneOf(context, possible));
}

/** Resolves with the promise's error, or with `null` if it succeeded. */
async function outcomeOf(promise: Promise<void>): Promise<unknown> {
  try {
    await promise;
    return null;
  } catch (error) {
    return error ?? new Error('rejected without an error');
  }
}

async function expectWritable(context: LogStoreContext, before: LogModel): Promise<void> {
  const { term, index } = before.lastLogId;
  const model = await writeAll(
    context,
    [
      { type: 'save-hard-state', hardState: { term: 90, votedFor: null, promiseMs: 1500, lostUpTo: null } },
      { type: 'append', entries: sampleEntries(term + 1, index + 1, index + 4) },
    ],
    before,
  );
  await context.reopen();
  await expectOneOf(context, [model]);
}
