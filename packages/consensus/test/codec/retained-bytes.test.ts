/** The bytes that a node keeps for long must not share the pool of `Buffer` with the application. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FailedRequest } from '../../src/base/ports/apply-function.ts';
import { encodeBatch, NO_TAG } from '../../src/codec/batch.ts';
import { recordOf } from '../../src/codec/record.ts';
import { blankEntry, normalEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { toCachedResponse } from '../../src/engine/apply/session-responses.ts';

const ID = logId(1, 1);
const batchRecord = (requestBytes: number): Uint8Array =>
  recordOf(normalEntry(ID, 0, encodeBatch(NO_TAG, [new Uint8Array(requestBytes)])));
const FAILED = new FailedRequest(new RangeError('refused'), { isUndone: true });

const RETAINED: Readonly<Record<string, () => Uint8Array>> = {
  'small log entries': () => batchRecord(50),
  'log entries of 2 KB': () => batchRecord(2000),
  'blank log entries': () => recordOf(blankEntry(ID, 0)),
  'the cached failures of sessions': () => Object(toCachedResponse(msgpackCodec(), ID, FAILED)).bytes,
};

for (const [what, create] of Object.entries(RETAINED)) {
  test(`${what} keep about their own size alive, in a process that allocates often`, () => {
    const kept = Array.from({ length: 500 }, () => {
      Buffer.allocUnsafe(Buffer.poolSize / 4);
      return create();
    });
    const usedBytes = kept.reduce((sum, { byteLength }) => sum + byteLength, 0);
    const aliveBytes = [...new Set(kept.map(({ buffer }) => buffer))].reduce((sum, each) => sum + each.byteLength, 0);
    assert.ok(aliveBytes < 2 * usedBytes, `${usedBytes} bytes keep ${aliveBytes} bytes alive`);
  });
}
