import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KeyValue, RangeRequest } from 'zlayer-coordination';
import { Random } from '../../../test/support/random.ts';
import { backends, Machine } from '../../coordination/test/support/machines.ts';
import { RangeReader } from '../src/member/kv/range-reader.ts';
import { rangeStream } from '../src/member/kv/range-stream.ts';
import { keyAfter, PAGE_BYTES, scanKeys } from '../src/member/kv/scan-keys.ts';
import type { Member } from '../src/member/member.ts';
import type { RangeMessage } from '../src/wire/messages.ts';

const KEYS = 2500;
const keyOf = (index: number) => Buffer.from(`k${String(index).padStart(4, '0')}`);
const put = (index: number) => ({ type: 'put', key: keyOf(index), value: Buffer.of(1) }) as const;
const ALL = { type: 'range', key: Buffer.from('k'), end: Buffer.from('l') } as const;

/** Returns a store with `KEYS` keys, and a reader that records how many keys each of its reads has returned or counted. */
async function filled() {
  const machine = await Machine.open(backends.memory());
  await machine.apply({ type: 'batch', requests: Array.from({ length: KEYS }, (_, index) => put(index)) });
  const visits: number[] = [];
  const range = async (request: RangeRequest) => {
    const response = await machine.state.stepwise.range(request);
    visits.push(response.count ?? response.keyValues.length);
    return response;
  };
  return { machine, visits, reader: new RangeReader({ range }) };
}

test('returns what the store returns for random ranges, limits and revisions', async () => {
  const { machine, reader } = await filled();
  await machine.apply({ type: 'delete', key: keyOf(100), end: keyOf(300) });
  const random = new Random(1);
  for (let i = 0; i < 60; i += 1) {
    const request = {
      ...ALL,
      key: random.pick([Buffer.of(0), keyOf(0), keyOf(200), keyOf(700), keyOf(1999)]),
      end: random.pick([Buffer.of(0), keyOf(2000)]),
      limit: random.pick([0, 1, 50, 1200]),
      revision: random.pick([0, 1500]),
      isCountOnly: random.pick([false, false, true]),
    };
    assert.deepEqual(await reader.read(request), machine.state.range({ ...request, withCount: true }));
  }
});

test('visits each key at most twice while a client pages through a range', async () => {
  const { machine, reader, visits } = await filled();
  let page = await reader.read({ ...ALL, limit: 100 });
  const { revision } = page;
  for (let left = KEYS - 100; left > 0; left -= 100) {
    await machine.apply(put(KEYS + left));
    page = await reader.read({ ...ALL, key: keyAfter(page.keyValues.at(-1)?.key ?? ALL.key), limit: 100, revision });
    assert.equal(page.count, left);
  }
  assert.ok(visits.reduce((sum, count) => sum + count) <= 2 * KEYS);
});

test('shows one revision despite a write during the scan, and survives a compaction', async () => {
  const { machine, reader } = await filled();
  const before = reader.read(ALL);
  await machine.apply({ type: 'delete', key: keyOf(KEYS - 1) });
  assert.equal((await before).keyValues.length, KEYS);
  const overtaken = reader.read(ALL);
  await machine.apply({ type: 'delete', key: keyOf(0) }, { type: 'compact', revision: KEYS + 3 });
  assert.deepEqual(await overtaken, machine.state.range({ ...ALL, withCount: true }));
});

test('reads a page again if its revision is compacted before the remaining keys are counted', async () => {
  const { machine } = await filled();
  const range = async (request: RangeRequest) => {
    if (request.isCountOnly) {
      await machine.apply({ type: 'delete', key: keyOf(0) }, { type: 'compact', revision: KEYS + 2 });
    }
    return await machine.state.stepwise.range(request);
  };
  const page = await new RangeReader({ range }).read({ ...ALL, limit: 10 });
  assert.equal(page.count, KEYS - 1);
  assert.deepEqual(page, machine.state.range({ ...ALL, limit: 10, withCount: true }));
});

test('ends each page of a stream and of a scan at its size in bytes, also if large values follow small ones', async () => {
  const { machine, reader } = await filled();
  for (let index = 0; index < 6; index += 1) {
    await machine.apply({ ...put(1500 + index), value: Buffer.alloc(PAGE_BYTES / 2) });
  }
  const { keyValues: all, revision } = machine.state.range(ALL);
  // Safe: the stream uses only these two methods of the member, and these fields of the message.
  const member = { read: async () => null, header: () => ({}) } as unknown as Member;
  const filters = { minModRevision: 0n, maxModRevision: 0n, minCreateRevision: 0n, maxCreateRevision: 0n };
  const message = { key: ALL.key, rangeEnd: ALL.end, limit: 0n, revision: 0n, sortOrder: 0, sortTarget: 0, ...filters };
  const streamed: (readonly KeyValue[])[] = [];
  for await (const part of rangeStream(member, reader, message as unknown as RangeMessage)) {
    streamed.push((part as { rangeResponse: { kvs: KeyValue[] } }).rangeResponse.kvs);
  }
  const scanned: (readonly KeyValue[])[] = [];
  for await (const page of scanKeys(machine.state, revision)) {
    scanned.push(page);
  }
  for (const pages of [streamed, scanned]) {
    assert.deepEqual(pages.flat(), all);
    const largeCounts = pages.map((page) => page.filter(({ value }) => value.byteLength > 1).length);
    assert.equal(Math.max(...largeCounts), 2);
  }
});
