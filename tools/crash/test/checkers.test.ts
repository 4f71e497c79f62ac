/** Feeds violations to the crash checkers, without killing a process. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { crc32 } from 'node:zlib';
import { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../packages/consensus/src/adapters/storage/data-directory.ts';
import { FileSnapshotStore } from '../../../packages/consensus/src/adapters/storage/snapshots/file-snapshot-store.ts';
import { entriesOf } from '../../../packages/consensus/test/support/core-kit.ts';
import { LOG_IDENTITY } from '../../../packages/testing/src/conformance/fixture.ts';
import { issueWrite } from '../../../packages/testing/src/conformance/log-store/log-model.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { logCrashes } from '../log/log-crashes.ts';
import { LogPlan } from '../log/log-plan.ts';
import { modelOf, openLog } from '../log/opened-log.ts';
import { addressOf, startDurableNode, whenLeading } from '../nodes/durable-node.ts';
import { installCrashes } from '../nodes/install-crashes.ts';
import { IDS_PER_PROCESS, LedgerAccount, type LedgerRow, ledgerRequest } from '../nodes/ledger.ts';
import { CRASH_CODEC_ID, crashBytes, crashMeta } from '../snapshots/crash-snapshot.ts';
import { snapshotCrashes } from '../snapshots/snapshot-crashes.ts';
import type { Checked, CrashChecker } from '../support/crash-run.ts';
import type { Report } from '../support/victim.ts';

const SEED = 5;

function checks(
  checker: CrashChecker,
  directory: string,
  reports: readonly Report[],
  isPowerCut = false,
): Promise<Checked> {
  return checker.check({ directory, seed: SEED, reports, isPowerCut });
}

describe('the log checker', () => {
  /** Performs the first writes of the plan and returns their reports. The last write is not a lazy one. */
  async function written(directory: string): Promise<Report[]> {
    const opened = await openLog(directory);
    const plan = new LogPlan(SEED);
    const reports: Report[] = [];
    let model = await modelOf(opened);
    for (let number = 0; number < 30 || reports.at(-1)?.name.startsWith('call'); number += 1) {
      const write = plan.next(model);
      model = model.after(write);
      await issueWrite(opened, write);
      reports.push({ name: `call ${write.type}`, number });
      if (write.type !== 'save-committed') {
        reports.push({ name: `done ${write.type}`, number });
      }
    }
    await opened.store.close();
    return reports;
  }

  test('accepts a log that matches the reports', async () => {
    const directory = temporaryDirectory();
    const reports = await written(directory);
    const checker = logCrashes.createChecker();
    await checks(checker, directory, reports);
    await checks(checker, directory, []);
  });

  test('detects a lost acknowledged write', async () => {
    const directory = temporaryDirectory();
    const reports = await written(directory);
    const [number, next] = [reports.at(-1)?.number ?? 0, new LogPlan(SEED)];
    const empty = await openLog(temporaryDirectory());
    let model = await modelOf(empty);
    await empty.store.close();
    for (let count = 0; count <= number; count += 1) {
      model = model.after(next.next(model));
    }
    const { type } = next.next(model);
    const lost = [
      ...reports,
      { name: `call ${type}`, number: number + 1 },
      { name: `done ${type}`, number: number + 1 },
    ];
    await assert.rejects(checks(logCrashes.createChecker(), directory, lost), /writes were acknowledged/);
  });

  test('detects writes that were never issued', async () => {
    const directory = temporaryDirectory();
    const reports = await written(directory);
    await assert.rejects(
      checks(logCrashes.createChecker(), directory, reports.slice(0, 4)),
      /writes were acknowledged/,
    );
  });

  test('detects promises that resolve out of order', async () => {
    const directory = temporaryDirectory();
    const reports = await written(directory);
    const done = reports.filter(({ name }) => name.startsWith('done'));
    const swaps = new Map([
      [done[0], done[1]],
      [done[1], done[0]],
    ]);
    const swapped = reports.map((report) => swaps.get(report) ?? report);
    await assert.rejects(
      checks(
        logCrashes.createChecker(),
        directory,
        swapped.filter((report) => report !== undefined),
      ),
      /out of order/,
    );
  });

  test('detects a store that was recreated', async () => {
    const directory = temporaryDirectory();
    const checker = logCrashes.createChecker();
    await checks(checker, directory, []);
    for (const name of readdirSync(directory)) {
      rmSync(join(directory, name), { recursive: true });
    }
    const { store } = await openLog(directory);
    await store.saveHardState({ term: 1, votedFor: null, promiseMs: 0, lostUpTo: null });
    await store.close();
    await assert.rejects(checks(checker, directory, []), /writes were acknowledged/);
  });
});

describe('the snapshot checker', () => {
  async function published(directory: string, count: number): Promise<Report[]> {
    const store = new FileSnapshotStore({ directory: join(directory, 'snapshots') });
    await store.open(LOG_IDENTITY);
    const reports: Report[] = [];
    for (let number = 1; number <= count; number += 1) {
      const writer = await store.create(crashMeta(number), CRASH_CODEC_ID);
      await writer.write(crashBytes(number));
      await writer.publish();
      await writer.close({ keep: false });
      reports.push({ name: 'call publish', number }, { name: 'done publish', number });
    }
    await store.close();
    return reports;
  }

  test('accepts the newest snapshot whether or not it was acknowledged', async () => {
    const directory = temporaryDirectory();
    const reports = await published(directory, 3);
    await checks(snapshotCrashes.createChecker(), directory, reports);
    await checks(snapshotCrashes.createChecker(), directory, reports.slice(0, -1));
  });

  test('detects a lost snapshot, and a snapshot that was never published', async () => {
    const directory = temporaryDirectory();
    const reports = await published(directory, 3);
    const more = [...reports, { name: 'call publish', number: 4 }, { name: 'done publish', number: 4 }];
    await assert.rejects(
      checks(snapshotCrashes.createChecker(), directory, more),
      /the newest snapshot is 3; expected 4 to 4/,
    );
    const fewer = reports.slice(0, 4);
    await assert.rejects(
      checks(snapshotCrashes.createChecker(), directory, fewer),
      /the newest snapshot is 3; expected 2 to 2/,
    );
  });

  test('detects a corrupt snapshot', async () => {
    const directory = temporaryDirectory();
    const reports = await published(directory, 3);
    const path = join(directory, 'snapshots', '0000000000000003.snapshot');
    const bytes = readFileSync(path);
    bytes[bytes.byteLength >> 1] = (bytes[bytes.byteLength >> 1] ?? 0) ^ 1;
    writeFileSync(path, bytes);
    await assert.rejects(checks(snapshotCrashes.createChecker(), directory, reports), { code: 'CORRUPTION' });
  });
});

describe('the checker of a learner', () => {
  /** Returns a directory whose learner has acknowledged ten entries that its leader lacks, and the report of that. */
  async function learnerAheadOfLeader(): Promise<{ directory: string; report: Report }> {
    const directory = temporaryDirectory();
    const hub = new MemHub();
    const start = (id: number, name: string) =>
      startDurableNode({ id, directory: join(directory, name), kind: 'memory', hub });
    const [{ node: leader }, { node: learner }] = [await start(1, 'leader'), await start(2, 'learner')];
    await leader.bootstrap();
    await whenLeading(leader);
    await leader.addLearner(2, addressOf(2));
    await learner.wait().appliedIndexAtLeast(leader.metrics().lastLogIndex);
    await learner.shutdown();
    await leader.shutdown();
    const { logStore } = await openDurableStorage({ directory: join(directory, 'learner') });
    const { lastLogId } = await logStore.open({ nodeId: 2, clusterName: 'crash', newInstanceId: 'unused' });
    await logStore.append(entriesOf(new Array(10).fill(lastLogId.term), lastLogId.index + 1));
    await logStore.close();
    return { directory, report: { name: 'matched', number: lastLogId.index + 10 } };
  }

  test('lets the leader replace entries that it has lost in a power cut', async () => {
    const { directory, report } = await learnerAheadOfLeader();
    const checker = installCrashes('memory').createChecker();
    assert.equal((await checks(checker, directory, [report], true)).isExempt, true);
    assert.equal((await checks(checker, directory, [], true)).isExempt, false);
  });

  test('detects the loss of those entries without a power cut', async () => {
    const { directory, report } = await learnerAheadOfLeader();
    const checker = installCrashes('memory').createChecker();
    await checks(checker, directory, [report]);
    await assert.rejects(checks(checker, directory, []), /the learner acknowledged index/);
  });

  test('detects an acknowledged entry that the learner itself has lost in a power cut', async () => {
    const { directory, report } = await learnerAheadOfLeader();
    const reports = [{ ...report, number: report.number + 1 }];
    const checker = installCrashes('memory').createChecker();
    await assert.rejects(checks(checker, directory, reports, true), /the learner acknowledged index/);
  });
});

describe('LedgerAccount', () => {
  const FIRST = IDS_PER_PROCESS;

  /** Returns an account in which `ids` were issued and the first `done` of them acknowledged. */
  function account(ids: readonly number[], done: number): LedgerAccount {
    const made = new LedgerAccount();
    made.add([
      ...ids.map((number) => ({ name: 'call propose', number })),
      ...ids.slice(0, done).map((number) => ({ name: 'done propose', number })),
    ]);
    return made;
  }

  function rows(ids: readonly number[], change: (id: number, row: LedgerRow) => LedgerRow = (_, row) => row) {
    const valid = (id: number, index: number): LedgerRow => ({
      checksum: crc32(ledgerRequest(id).payload),
      times: 1,
      index,
    });
    return new Map(ids.map((id, position) => [id, change(id, valid(id, position + 3))]));
  }

  const [a, b, c] = [FIRST + 1, FIRST + 2, FIRST + 3];

  test('accepts the acknowledged proposals, with or without those in flight', () => {
    assert.deepEqual(account([a, b, c], 2).check(rows([a, b])), { acknowledged: 2, unacknowledged: 0 });
    assert.deepEqual(account([a, b, c], 2).check(rows([a, b, c])), { acknowledged: 2, unacknowledged: 1 });
  });

  test('detects a lost proposal, including an unacknowledged one that survived an earlier crash', () => {
    assert.throws(() => account([a, b], 2).check(rows([a])), /is lost/);
    const made = account([a, b], 1);
    made.check(rows([a, b]));
    assert.throws(() => made.check(rows([a])), /is lost/);
  });

  test('detects phantom, duplicated, reordered, skipped and altered proposals', () => {
    assert.throws(() => account([a], 1).check(rows([a, b])), /never issued/);
    assert.throws(() => account([a, b], 1).check(rows([a, b], (_, row) => ({ ...row, times: 2 }))), /2 times/);
    assert.throws(
      () => account([a, b], 1).check(rows([a, b], (_, row) => ({ ...row, index: 9 }))),
      /precedes an earlier proposal/,
    );
    assert.throws(() => account([a, b, c], 1).check(rows([a, c])), /its predecessor was not/);
    assert.throws(() => account([a], 1).check(rows([a], (_, row) => ({ ...row, checksum: 0 }))), /different payload/);
  });
});
