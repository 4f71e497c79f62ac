import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IndeterminateError, SnapshotError, UnreachableError } from '../../../src/base/errors.ts';
import type { SnapshotResponse } from '../../../src/codec/rpc/methods.ts';
import { toRemoteFailure } from '../../../src/codec/rpc/remote-error.ts';
import { logId } from '../../../src/core/ids.ts';
import type { Input } from '../../../src/core/input.ts';
import { NO_MEMBERSHIP } from '../../../src/core/membership/membership.ts';
import type { Message } from '../../../src/core/message.ts';
import { SnapshotSender } from '../../../src/engine/snapshot/snapshot-sender.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeConnection } from '../../support/fake-network.ts';
import { LIST_CODEC_ID } from '../../support/fake-state-machine.ts';
import { FakeSnapshotStore } from '../../support/fake-stores.ts';
import { FakeTime } from '../../support/fake-time.ts';

const ANSWER: Message = { type: 'snapshot-response', term: 3, epoch: 9, matchIndex: 20 };
const SETTLED: SnapshotResponse = { type: 'snapshot-settled', message: ANSWER };

async function store(snapshots: FakeSnapshotStore, index = 20): Promise<void> {
  const meta = { id: `s${index}`, lastLogId: logId(2, index), lastTimeMs: 0, membership: NO_MEMBERSHIP };
  const writer = await snapshots.inner.create(meta, LIST_CODEC_ID);
  await writer.write(Uint8Array.of(1, 2, 3));
  await writer.write(Uint8Array.of(4, 5));
  await writer.publish();
}

async function makeKit({ isStored = true, canBuild = true, isFlushedAfterBuild = false } = {}) {
  const time = new FakeTime();
  const snapshots = new FakeSnapshotStore();
  await snapshots.open();
  if (isStored) {
    await store(snapshots);
  }
  const events = { onMessage: () => undefined, onUnreachable: () => undefined };
  const connection = new FakeConnection({ nodeId: 2, addr: 'n2:1', instanceId: 'store-2' }, events);
  const kit = {
    time,
    snapshots,
    connection,
    posted: [] as Input[],
    failures: [] as unknown[],
    builds: 0,
    snapshotIndex: 0,
    changedIndex: 0,
  };
  const sender = new SnapshotSender(
    fakeEnvironment(time, { config: { snapshotTimeoutMs: 1000, snapshotChunkBytes: 3, heartbeatIntervalMs: 50 } }),
    {
      snapshotStore: snapshots,
      connection: (peer) => (peer === 2 ? connection : null),
      snapshotIndex: () => kit.snapshotIndex,
      changedIndex: () => kit.changedIndex,
      isFenced: () => false,
      rebuild: async () => {
        kit.builds += 1;
        if (canBuild) {
          await store(snapshots, 30);
        }
        if (isFlushedAfterBuild) {
          kit.snapshotIndex = 31;
        }
      },
      post: (input) => kit.posted.push(input),
      onFailed: (peer, error) => kit.failures.push([peer, error]),
    },
  );
  return Object.assign(kit, { sender });
}

const FAILED: Input = { type: 'snapshot-send-failed', to: 2, epoch: 9 };

test('streams the newest snapshot with its term and epoch, and passes the response to the core', async () => {
  const { time, sender, connection, posted, failures, snapshots } = await makeKit();
  const bytes: number[] = [];
  connection.onSnapshot = async ({ header, offsetBytes, bytes: piece }) => {
    assert.deepEqual([header.offer.term, header.offer.epoch, header.offer.meta.id], [3, 9, 's20']);
    assert.equal(header.snapshot.sizeBytes, 5);
    bytes.push(...piece);
    if (bytes.length === 3 && offsetBytes === 5) {
      return SETTLED;
    }
    return { type: 'snapshot-arrived', offsetBytes: 2 + bytes.length };
  };
  sender.send(2, 3, 9);
  await time.runTurns();
  assert.deepEqual(bytes, [3, 4, 5]);
  assert.deepEqual(posted, [{ type: 'message', from: 2, message: ANSWER, replyId: 0 }]);
  assert.deepEqual([failures, snapshots.openReaders, time.timerCount], [[], 0, 0]);
});

test('builds a snapshot when none is stored', async () => {
  const kit = await makeKit({ isStored: false });
  kit.connection.onSnapshot = async ({ header }) => {
    assert.equal(header.offer.meta.id, 's30');
    return SETTLED;
  };
  kit.sender.send(2, 3, 9);
  await kit.time.runTurns();
  assert.equal(kit.builds, 1);
  assert.deepEqual(kit.posted, [{ type: 'message', from: 2, message: ANSWER, replyId: 0 }]);
});

test('notifies the core and keeps running when no snapshot can be built', async () => {
  const kit = await makeKit({ isStored: false, canBuild: false });
  kit.sender.send(2, 3, 9);
  await kit.time.runTurns();
  assert.deepEqual(kit.posted, [FAILED]);
  assert.match(String(kit.failures[0]), /none could be built/);
});

test('builds a new snapshot when the stored one ends before the purged index', async () => {
  const kit = await makeKit();
  kit.snapshotIndex = 21;
  const sent: string[] = [];
  kit.connection.onSnapshot = async ({ header }) => {
    sent.push(header.offer.meta.id);
    return SETTLED;
  };
  kit.sender.send(2, 3, 9);
  await kit.time.runTurns();
  assert.deepEqual([sent, kit.builds, kit.failures], [['s30'], 1, []]);
  assert.equal(kit.snapshots.openReaders, 0);
});

test('sends the snapshot that it has built, even if the state is flushed before that is opened', async () => {
  const kit = await makeKit({ isStored: false, isFlushedAfterBuild: true });
  kit.connection.onSnapshot = async () => SETTLED;
  kit.sender.send(2, 3, 9);
  await kit.time.runTurns();
  assert.deepEqual([kit.builds, kit.failures], [1, []]);
});

test('builds a snapshot of the current state for a peer without data, and sends the same one in a retry', async () => {
  const kit = await makeKit();
  const sent: string[] = [];
  kit.connection.onSnapshot = async ({ header }) => {
    sent.push(header.offer.meta.id);
    return sent.length === 1 ? { type: 'failed', error: toRemoteFailure(new SnapshotError('not now')) } : SETTLED;
  };
  for (const changedIndex of [25, 35]) {
    kit.changedIndex = changedIndex;
    kit.sender.send(2, 3, 9, { lacksData: true });
    await kit.time.runTurns();
  }
  assert.deepEqual([sent, kit.builds], [['s30', 's30'], 1]);
});

test('lets a transfer exceed the timeout as long as the peer responds', async () => {
  const { time, sender, connection, posted, failures } = await makeKit();
  let answers = 0;
  connection.onSnapshot = () =>
    new Promise((resolve) => {
      answers += 1;
      time.setTimer(900, () => resolve(answers < 6 ? { type: 'snapshot-arrived', offsetBytes: 5 } : SETTLED));
    });
  sender.send(2, 3, 9);
  await time.advance(5400);
  assert.deepEqual([posted.length, answers, failures], [1, 6, []]);
});

test('aborts a transfer and closes the snapshot when the peer stops responding', async () => {
  const { time, sender, connection, posted, failures, snapshots } = await makeKit();
  connection.onSnapshot = ({ bytes }, { signal }) =>
    new Promise((resolve, reject) => {
      if (bytes.byteLength === 0) {
        time.setTimer(600, () => resolve({ type: 'snapshot-arrived', offsetBytes: 0 }));
      }
      signal.addEventListener('abort', () => reject(signal.reason));
    });
  sender.send(2, 3, 9);
  await time.advance(1599);
  assert.deepEqual(posted, []);
  await time.advance(1);
  assert.deepEqual(posted, [FAILED]);
  const [[, error] = []] = failures as [unknown, unknown][];
  assert.ok(error instanceof SnapshotError);
  assert.match(error.message, /no progress for 1000 ms/);
  assert.deepEqual([snapshots.openReaders, time.timerCount], [0, 0]);
});

test('resumes the same snapshot after a connection failure as long as the transfer makes progress', async () => {
  const { time, sender, connection, posted, failures, snapshots } = await makeKit();
  let arrivedBytes = 0;
  const offers: string[] = [];
  connection.onSnapshot = async ({ header, bytes }) => {
    if (bytes.byteLength === 0) {
      offers.push(`${header.offer.meta.id} from ${arrivedBytes}`);
      return arrivedBytes === 5 ? SETTLED : { type: 'snapshot-arrived', offsetBytes: arrivedBytes };
    }
    // The second chunk is lost, and so is the first one after the reconnection.
    if (arrivedBytes === 3 && offers.length === 1) {
      throw new IndeterminateError('the line broke');
    }
    arrivedBytes += bytes.byteLength;
    return { type: 'snapshot-arrived', offsetBytes: arrivedBytes };
  };
  sender.send(2, 3, 9);
  await time.runTurns();
  await store(snapshots, 25);
  await time.advance(50);
  assert.deepEqual(offers, ['s20 from 0', 's20 from 3', 's20 from 5']);
  assert.deepEqual([posted.length, failures, time.timerCount], [1, [], 0]);
});

test('leaves the retry to the core when a connection fails without progress', async () => {
  const { time, sender, connection, posted } = await makeKit();
  connection.onSnapshot = async () => {
    throw new UnreachableError('n2:1', 'connection refused');
  };
  sender.send(2, 3, 9);
  await time.runTurns();
  assert.deepEqual(posted, [FAILED]);
});

test('aborts all transfers when leadership is lost', async () => {
  const { time, sender, connection, posted } = await makeKit();
  const reasons: unknown[] = [];
  connection.onSnapshot = (_piece, { signal }) =>
    new Promise((_resolve, reject) =>
      signal.addEventListener('abort', () => {
        reasons.push(signal.reason);
        reject(signal.reason);
      }),
    );
  sender.send(2, 3, 9);
  await time.runTurns();
  sender.abortAll('this node is no longer the leader');
  await time.runTurns();
  assert.match(String(reasons[0]), /is no longer the leader/);
  assert.deepEqual(posted, [FAILED]);
});

test('does not report the failure of a transfer that a newer one replaced', async () => {
  const { time, sender, connection, posted, failures } = await makeKit();
  const epochs: number[] = [];
  connection.onSnapshot = ({ header }, { signal }) => {
    epochs.push(header.offer.epoch);
    if (header.offer.epoch === 10) {
      return Promise.resolve(SETTLED);
    }
    return new Promise((_resolve, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
  };
  sender.send(2, 3, 9);
  await time.runTurns();
  sender.send(2, 3, 10);
  await time.runTurns();
  assert.deepEqual(epochs, [9, 10]);
  assert.deepEqual(
    posted.map(({ type }) => type),
    ['message'],
  );
  assert.deepEqual(failures, []);
});

test('closes the snapshot and reports the epoch to the core when a transfer fails', async () => {
  const { time, sender, posted, failures, snapshots } = await makeKit();
  sender.send(2, 3, 9);
  sender.send(7, 3, 11);
  await time.runTurns();
  assert.deepEqual(
    posted.map((input) => (input.type === 'snapshot-send-failed' ? [input.to, input.epoch] : [])).sort(),
    [
      [2, 9],
      [7, 11],
    ],
  );
  assert.equal(failures.length, 2);
  assert.equal(snapshots.openReaders, 0);
});
