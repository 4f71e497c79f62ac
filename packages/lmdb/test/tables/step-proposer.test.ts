/** The steps that a leader proposes, and what each one does. The test decides when a step is committed. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { PrepareVersion } from '../../../consensus/src/cluster/version-upgrade.ts';
import { fakeEnvironment } from '../../../consensus/test/support/fake-environment.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { EncodedRows } from '../../src/rows/encoded-rows.ts';
import { CatalogueReader } from '../../src/tables/catalogue.ts';
import { Schema } from '../../src/tables/schema.ts';
import { StepProposer } from '../../src/tables/step-proposer.ts';
import { applyStep, isStep, type Step } from '../../src/tables/steps.ts';
import { openFixture } from '../state/transaction-fixture.ts';
import { some, withMail } from './users.ts';

const NEXT = { version: 2, hasFailed: false };
const FAILED = { version: 2, hasFailed: true };

async function start(t: TestContext, rowCount: number) {
  const fixture = await openFixture(t);
  await fixture.apply((transaction) => some(rowCount).map((row) => transaction.table('users').put(row.id, row)).length);
  const time = new FakeTime();
  const schema = new Schema({ users: withMail });
  const catalogues = new CatalogueReader(schema, 1);
  const proposals: { readonly step: Step; readonly resolve: () => void }[] = [];
  const warnings = new Map<string, string>();
  let prepare: PrepareVersion = () => assert.fail();
  const handle = {
    env: fakeEnvironment(time),
    leaderPhase: 'leading',
    requestVersion: 1,
    health: { state: warnings.set.bind(warnings), withdraw: warnings.delete.bind(warnings) },
    extend(extension: { prepareVersion: PrepareVersion }) {
      prepare = extension.prepareVersion;
    },
    propose: (step: Step) => new Promise<void>((resolve) => proposals.push({ step, resolve })),
  };
  new StepProposer({
    // Safe: the proposer uses only these parts of the handle.
    handle: handle as never,
    schema,
    read: (read) =>
      fixture.machine.read((transaction) => {
        const rows = new EncodedRows(transaction);
        return read(rows, catalogues.read(rows));
      }),
    flush: async () => null,
  }).start();
  /** Commits steps while they are proposed. Returns the kind of each, and the number of entries after it. */
  const commit = async (countMax = 10): Promise<string[]> => {
    const steps: string[] = [];
    while (proposals.length > 0 && steps.length < countMax) {
      const { step, resolve } = proposals.shift() ?? assert.fail();
      assert.ok(isStep(step));
      const entryCount = await fixture.apply((transaction) => {
        const rows = new EncodedRows(transaction);
        applyStep(rows, catalogues.read(rows), step, 1);
        return transaction.table('zlayer/unique/users/mail/2').count();
      });
      steps.push(`${step.system} ${entryCount}`);
      resolve();
      await time.advance(1);
    }
    return steps;
  };
  const progress = (): string | undefined => warnings.get('INDEX_FILLING')?.match(/\((.*)\)/)?.[1];
  return { handle, prepare, commit, progress };
}

test('each step indexes 500 rows, and the version waits until the last one is committed', async (t) => {
  const { prepare, commit, progress } = await start(t, 1250);
  assert.deepEqual([prepare(null), await commit()], [true, []]);
  assert.deepEqual([prepare(NEXT), progress()], [false, '0% of about 1250 rows']);
  assert.deepEqual(await commit(2), ['fill-index 500', 'fill-index 1000']);
  assert.deepEqual([prepare(NEXT), progress()], [false, '80% of about 1250 rows']);
  assert.deepEqual(await commit(), ['fill-index 1250']);
  assert.deepEqual([prepare(NEXT), progress()], [true, undefined]);
});

test('only an empty table needs no step', async (t) => {
  const [empty, small] = [await start(t, 0), await start(t, 1)];
  assert.deepEqual([empty.prepare(NEXT), await empty.commit()], [true, []]);
  assert.deepEqual([small.prepare(NEXT), await small.commit(), small.prepare(NEXT)], [false, ['fill-index 1'], true]);
});

test('a node that does not lead yet proposes no step, and the version waits even for a small table', async (t) => {
  for (const rowCount of [1, 501]) {
    const { handle, prepare, commit } = await start(t, rowCount);
    handle.leaderPhase = 'following';
    assert.deepEqual([prepare(NEXT), await commit()], [false, []]);
  }
});

test('after a failed activation, a filled index is cleared, and is filled again only for a new attempt', async (t) => {
  const { prepare, commit } = await start(t, 600);
  prepare(NEXT);
  await commit();
  prepare(FAILED);
  assert.deepEqual(await commit(), ['clear-index 100', 'clear-index 0']);
  assert.deepEqual([prepare(FAILED), await commit()], [false, []]);
  prepare(NEXT);
  assert.deepEqual(await commit(), ['fill-index 500', 'fill-index 600']);
});

test('a failure ends a fill that is under way, and its warning', async (t) => {
  const { prepare, commit, progress } = await start(t, 1250);
  prepare(NEXT);
  prepare(FAILED);
  assert.deepEqual([await commit(1), progress()], [['fill-index 500'], undefined]);
  assert.deepEqual(await commit(), ['clear-index 0', 'clear-index 0']);
});
