/** What the application's codec is given. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CheckedCodec } from '../../src/apply/checked-codec.ts';
import { decodeRecord, encodeRecord } from '../../src/codec/record.ts';
import { normalEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';
import type { Codec } from '../../src/ports/codec.ts';

const RAW: Codec<unknown, unknown> = {
  id: 'raw/1',
  encodeRequest: (request) => Buffer.from(String(request)),
  decodeRequest: (bytes) => bytes.slice(),
  encodeResponse: () => new Uint8Array(),
  decodeResponse: () => undefined,
};

test('a codec that encodes to a Buffer decodes the same value where it was proposed as on other nodes', () => {
  const [leader, follower] = [new CheckedCodec(RAW, {}, 100), new CheckedCodec(RAW, {}, 100)];
  const payload = leader.encodeRequest('abc');
  leader.check(payload);
  const { entry } = decodeRecord(encodeRecord(normalEntry(logId(1, 1), 0, payload)), 0);
  assert.deepEqual(leader.decodeRequest(payload), follower.decodeRequest(entry.payload));
});
