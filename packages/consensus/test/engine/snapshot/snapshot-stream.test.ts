/** `streamSnapshot` and `SnapshotInbox`, connected to each other. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SnapshotError, StorageError } from '../../../src/base/errors.ts';
import type { SnapshotHeader } from '../../../src/base/ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../../../src/codec/rpc/methods.ts';
import { logId } from '../../../src/core/ids.ts';
import { NO_MEMBERSHIP } from '../../../src/core/membership/membership.ts';
import type { Message } from '../../../src/core/message.ts';
import { SnapshotInbox, type SnapshotReception } from '../../../src/engine/snapshot/snapshot-inbox.ts';
import { CHUNKS_IN_FLIGHT_MAX, streamSnapshot } from '../../../src/engine/snapshot/snapshot-stream.ts';
import { watch } from '../../support/fake-node.ts';
import { FakeTime } from '../../support/fake-time.ts';

const TIMEOUT_MS = 1000;

function headerOf(id: string, sizeBytes: number, epoch = 5): SnapshotHeader {
  const meta = { id, lastLogId: logId(3, 9), lastTimeMs: 0, membership: NO_MEMBERSHIP };
  return {
    purpose: 'install',
    offer: { term: 3, epoch, meta },
    snapshot: { meta, sizeBytes, checksum: 0, codecId: 'x' },
  };
}

/** Adjacent bytes differ, so that a chunk at the wrong offset is detected. */
function bytesOf(sizeBytes: number): Uint8Array {
  return Uint8Array.from({ length: sizeBytes }, (_, offset) => offset * 31 + (offset >> 8));
}

const INSTALLED: Message = { type: 'snapshot-response', term: 3, epoch: 5, matchIndex: 9 };

/** A receiver that retains unfinished snapshots by ID, as a store does. */
class Receiver {
  readonly time = new FakeTime();
  readonly stored = new Map<string, number[]>();
  readonly installed: string[] = [];
  /** The number of open writers. */
  open = 0;
  refusal: Message | null = null;
  beforeWrite: () => Promise<void> = async () => undefined;
  beforeInstalled: () => Promise<void> = async () => undefined;
  readonly inbox = new SnapshotInbox({ timers: this.time, receive: async (_from, header) => this.#receive(header) });

  readonly send = async (piece: SnapshotChunk, from = 1): Promise<SnapshotResponse> =>
    await this.inbox.take(from, piece, TIMEOUT_MS);

  #receive({ offer }: SnapshotHeader): SnapshotReception {
    if (this.refusal !== null) {
      return { accept: false, response: this.refusal };
    }
    const { id } = offer.meta;
    const bytes = this.stored.get(id) ?? [];
    this.stored.set(id, bytes);
    this.open += 1;
    let isOpen = true;
    const close = async (): Promise<void> => {
      this.open -= isOpen ? 1 : 0;
      isOpen = false;
    };
    const write = async (piece: Uint8Array): Promise<void> => {
      assert.ok(isOpen, 'nothing is written to what was closed');
      await this.beforeWrite();
      bytes.push(...piece);
    };
    const finish = async (): Promise<Message> => {
      await close();
      await this.beforeInstalled();
      this.installed.push(id);
      return INSTALLED;
    };
    return { accept: true, sink: { offsetBytes: bytes.length, write, finish, abort: close } };
  }
}

/** A snapshot source that records the requested offsets and how far it has read. */
class Source {
  readonly startedAt: number[] = [];
  readBytes = 0;
  readonly #bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  readonly from = async function* (this: Source, fromOffset: number): AsyncGenerator<Uint8Array> {
    this.startedAt.push(fromOffset);
    for (let offset = fromOffset; offset < this.#bytes.byteLength; offset += 250) {
      const chunk = this.#bytes.subarray(offset, offset + 250);
      this.readBytes = offset + chunk.byteLength;
      yield chunk;
    }
  }.bind(this);
}

const CHUNKS = { maxChunkBytes: 100 };

describe('a snapshot transfer', () => {
  for (const sizeBytes of [0, 1, 100, 10_001]) {
    test(`delivers all ${sizeBytes} bytes`, async () => {
      const receiver = new Receiver();
      const source = new Source(bytesOf(sizeBytes));
      const header = headerOf('s', sizeBytes);
      assert.deepEqual(
        await streamSnapshot({ ...CHUNKS, header, chunks: source.from, send: receiver.send }),
        INSTALLED,
      );
      assert.deepEqual(receiver.stored.get('s'), [...bytesOf(sizeBytes)]);
      assert.deepEqual([receiver.installed, receiver.open, receiver.time.timerCount], [['s'], 0, 0]);
    });
  }

  test('reads nothing when the receiver declines', async () => {
    const receiver = new Receiver();
    receiver.refusal = { ...INSTALLED, matchIndex: 0 };
    const source = new Source(bytesOf(500));
    const sent = streamSnapshot({ ...CHUNKS, header: headerOf('s', 500), chunks: source.from, send: receiver.send });
    assert.deepEqual(await sent, receiver.refusal);
    assert.deepEqual(source.startedAt, []);
  });

  test('reads no faster than the receiver writes', async () => {
    const receiver = new Receiver();
    const source = new Source(bytesOf(5000));
    let furthestAhead = 0;
    receiver.beforeWrite = async () => {
      await receiver.time.runTurns();
      furthestAhead = Math.max(furthestAhead, source.readBytes - (receiver.stored.get('s')?.length ?? 0));
    };
    await streamSnapshot({ ...CHUNKS, header: headerOf('s', 5000), chunks: source.from, send: receiver.send });
    assert.ok(furthestAhead <= CHUNKS_IN_FLIGHT_MAX * 100 + 250, `${furthestAhead} bytes were read ahead`);
  });

  test('resumes at the offset of a failure, while a different snapshot starts at 0', async () => {
    const receiver = new Receiver();
    const source = new Source(bytesOf(1000));
    let pieces = 0;
    const breaking = async (piece: SnapshotChunk): Promise<SnapshotResponse> => {
      pieces += 1;
      if (pieces > 5) {
        throw new StorageError('broken off');
      }
      return await receiver.send(piece);
    };
    const header = headerOf('s', 1000);
    await assert.rejects(streamSnapshot({ ...CHUNKS, header, chunks: source.from, send: breaking }), StorageError);
    await streamSnapshot({ ...CHUNKS, header, chunks: source.from, send: receiver.send });
    assert.deepEqual(source.startedAt, [0, 400]);
    assert.deepEqual(receiver.stored.get('s'), [...bytesOf(1000)]);
    await streamSnapshot({ ...CHUNKS, header: headerOf('t', 1000), chunks: source.from, send: receiver.send });
    assert.deepEqual(source.startedAt, [0, 400, 0]);
  });

  test('tolerates reordered and duplicated chunks', async () => {
    const receiver = new Receiver();
    const source = new Source(bytesOf(2000));
    let held: (() => void) | null = null;
    let pieces = 0;
    const shuffling = async (piece: SnapshotChunk): Promise<SnapshotResponse> => {
      pieces += 1;
      if (pieces % 7 === 3 && held === null) {
        await new Promise<void>((resolve) => (held = resolve));
      }
      const answer = receiver.send(piece);
      if (pieces % 5 === 0) {
        await receiver.send(piece);
      }
      held?.();
      held = null;
      return await answer;
    };
    await streamSnapshot({ ...CHUNKS, header: headerOf('s', 2000), chunks: source.from, send: shuffling });
    assert.deepEqual(receiver.stored.get('s'), [...bytesOf(2000)]);
    assert.ok(source.startedAt.length > 1, 'some did overtake others');
  });

  test('keeps responding to the sender during a long installation', async () => {
    const receiver = new Receiver();
    const installing = Promise.withResolvers<void>();
    receiver.beforeInstalled = () => installing.promise;
    let answers = 0;
    const send = async (piece: SnapshotChunk): Promise<SnapshotResponse> => {
      const answer = await receiver.send(piece);
      answers += 1;
      return answer;
    };
    const source = new Source(bytesOf(10));
    const sent = watch(streamSnapshot({ ...CHUNKS, header: headerOf('s', 10), chunks: source.from, send }));
    await receiver.time.runTurns();
    const before = answers;
    await receiver.time.advance(10 * TIMEOUT_MS);
    assert.equal(answers - before, 20);
    installing.resolve();
    await receiver.time.runTurns();
    assert.deepEqual([sent.status(), receiver.installed], ['fulfilled', ['s']]);
  });

  test("fails with the receiver's error, and the receiver retains the data and closes its writer", async () => {
    const receiver = new Receiver();
    receiver.beforeWrite = async () => {
      if (receiver.stored.get('s')?.length === 200) {
        throw new StorageError('the disk is full');
      }
    };
    const source = new Source(bytesOf(1000));
    const header = headerOf('s', 1000);
    const sent = streamSnapshot({ ...CHUNKS, header, chunks: source.from, send: receiver.send });
    await assert.rejects(sent, /the disk is full/);
    await receiver.time.runTurns();
    assert.equal(receiver.stored.get('s')?.length, 200);
    await receiver.inbox.stop();
    assert.equal(receiver.open, 0);
  });

  test('fails instead of retrying forever when the snapshot is shorter than announced', async () => {
    const receiver = new Receiver();
    const source = new Source(bytesOf(300));
    const sent = streamSnapshot({ ...CHUNKS, header: headerOf('s', 301), chunks: source.from, send: receiver.send });
    await assert.rejects(sent, SnapshotError);
    assert.deepEqual(receiver.installed, []);
  });
});

describe('the snapshot inbox', () => {
  const first = (header: SnapshotHeader, bytes: Uint8Array = new Uint8Array(0)): SnapshotChunk => ({
    header,
    offsetBytes: 0,
    bytes,
  });

  test('closes the previous writer when a new leader starts a transfer, even of the same snapshot', async () => {
    const receiver = new Receiver();
    await receiver.send(first(headerOf('s', 1000), bytesOf(100)), 1);
    assert.equal(receiver.open, 1);
    const answer = await receiver.send(first(headerOf('s', 1000, 6)), 2);
    assert.deepEqual([answer, receiver.open], [{ type: 'snapshot-arrived', offsetBytes: 100 }, 1]);
    await receiver.inbox.stop();
    assert.equal(receiver.open, 0);
  });

  test('stops only after the chunk in progress, and begins no transfer for a queued one', async () => {
    const receiver = new Receiver();
    const disk = Promise.withResolvers<void>();
    receiver.beforeWrite = () => disk.promise;
    const writing = receiver.send(first(headerOf('s', 1000), bytesOf(100)));
    const queued = assert.rejects(receiver.send(first(headerOf('t', 1000, 6)), 2), /is stopping/);
    await receiver.time.runTurns();
    const stopped = receiver.inbox.stop();
    await receiver.time.runTurns();
    assert.equal(receiver.open, 1);
    disk.resolve();
    await Promise.all([writing, queued, stopped]);
    assert.deepEqual([receiver.open, [...receiver.stored.keys()]], [0, ['s']]);
  });

  test('limits the number of queued chunks', async () => {
    const receiver = new Receiver();
    const disk = Promise.withResolvers<void>();
    receiver.beforeWrite = () => disk.promise;
    const header = headerOf('s', 1000);
    const calls = Array.from({ length: 20 }, () => watch(receiver.send(first(header, bytesOf(100)))));
    await receiver.time.runTurns();
    assert.equal(calls.filter(({ status }) => status() === 'rejected').length, 4);
    disk.resolve();
    await receiver.time.runTurns();
    assert.equal(calls.filter(({ status }) => status() === 'fulfilled').length, 16);
    assert.equal(receiver.stored.get('s')?.length, 100);
  });

  test('limits the queued bytes, but accepts a single larger chunk', async () => {
    const receiver = new Receiver();
    const disk = Promise.withResolvers<void>();
    receiver.beforeWrite = () => disk.promise;
    const large = new Uint8Array(40 * 1024 * 1024);
    const header = headerOf('s', large.byteLength);
    const calls = Array.from({ length: 2 }, () => watch(receiver.send(first(header, large))));
    await receiver.time.runTurns();
    assert.deepEqual(
      calls.map(({ status }) => status()),
      ['pending', 'rejected'],
    );
  });
});

test('a chunk of an earlier term does not continue a transfer with the same epoch and snapshot ID', async () => {
  const receiver = new Receiver();
  const header = headerOf('s', 8);
  await receiver.send({ header, offsetBytes: 0, bytes: bytesOf(4) });
  receiver.refusal = { type: 'snapshot-response', term: 3, epoch: 0, matchIndex: 0 };
  const earlier = { ...header, offer: { ...header.offer, term: 2 } };
  const response = await receiver.send({ header: earlier, offsetBytes: 4, bytes: bytesOf(4) });
  assert.deepEqual(response, { type: 'snapshot-settled', message: receiver.refusal });
  assert.equal(receiver.stored.get('s')?.length, 4);
});
