import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { ProtocolError } from '../../src/base/errors.ts';
import { ByteWriter, protocolErrorIn } from '../../src/codec/bytes.ts';
import { decodeMembership, encodeMembership, roundTripNodes } from '../../src/codec/membership-bytes.ts';
import {
  type BasicNode,
  EMPTY_MEMBERSHIP,
  type JsonValue,
  type Membership,
} from '../../src/core/membership/membership.ts';
import { memberships } from './arbitraries.ts';
import { assertForgeryIsRejectedOrValid, assertRejected, toHex } from './corruption.ts';

const rejection = {
  error: ProtocolError,
  decode: (bytes: Uint8Array): Membership => decodeMembership(bytes, protocolErrorIn('membership')),
  encode: (value: unknown): Uint8Array => encodeMembership(value as Membership),
};

function node(addr: string, metadata: JsonValue | null = null): BasicNode {
  return { addr, instanceId: 'i', metadata };
}

describe('membership encoding', () => {
  test('round-trips every membership', async () => {
    await fc.assert(
      fc.property(memberships, (membership) => {
        assert.deepStrictEqual(rejection.decode(encodeMembership(membership)), membership);
      }),
      { numRuns: 300 },
    );
    assert.deepStrictEqual(rejection.decode(encodeMembership(EMPTY_MEMBERSHIP)), EMPTY_MEMBERSHIP);
  });

  test('is identical for equal memberships, regardless of insertion order', async () => {
    await fc.assert(
      fc.property(memberships, (membership) => {
        const backwards: Membership = {
          configs: membership.configs.map((config) => config.toReversed()),
          nodes: new Map([...membership.nodes].reverse()),
          retainRemoved: membership.retainRemoved,
        };
        assert.equal(toHex(encodeMembership(backwards)), toHex(encodeMembership(membership)));
      }),
    );
  });

  test('preserves the order of the two voter sets of a joint config', () => {
    const nodes = new Map([1, 2].map((id) => [id, node(`n${id}`)]));
    const joint = { configs: [[2], [1]], nodes, retainRemoved: true };
    assert.deepStrictEqual(rejection.decode(encodeMembership(joint)), joint);
  });

  test('either rejects corrupt bytes or re-encodes them identically', async () => {
    const corruptions = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 3 });
    await fc.assert(
      fc.property(memberships, corruptions, fc.nat(3), (membership, changes, cut) => {
        const bytes = Uint8Array.from(encodeMembership(membership));
        for (const [at, byte] of changes) {
          bytes[at % bytes.byteLength] = byte;
        }
        assertForgeryIsRejectedOrValid(bytes.slice(0, bytes.byteLength - cut), rejection);
      }),
      { numRuns: 1000 },
    );
  });

  test('rejects a count that exceeds the remaining bytes', () => {
    for (const bytes of [
      [1, 0xff, 0xff, 0xff, 0xff],
      [0, 0, 0xff, 0xff, 0xff, 0xff],
      [255, 0, 0, 0, 0],
    ]) {
      assertRejected(Uint8Array.from(bytes), rejection, `${bytes}`);
    }
  });

  test('rejects metadata that is marked as present but is null, or is not canonical JSON', () => {
    for (const text of ['null', '{"a": 1}', '{"a":1,"a":2}', '[', '1e2', '', `${'['.repeat(50_000)}`]) {
      const writer = new ByteWriter();
      writer.u8(0);
      writer.boolean(false);
      writer.u32(1);
      writer.nodeId(1);
      writer.string('a');
      writer.boolean(false);
      writer.boolean(true);
      writer.string(text);
      assertRejected(writer.finish(), rejection, text.slice(0, 20));
    }
  });

  test('throws for a membership that would not round-trip', () => {
    const nodes = new Map([[1, node('a')]]);
    const wrong: Membership[] = [
      { configs: [[1], [1], [1]], nodes, retainRemoved: false },
      { configs: [[1, 1]], nodes, retainRemoved: false },
      { configs: [[0]], nodes, retainRemoved: false },
      { configs: [], nodes: new Map([[0.5, node('a')]]), retainRemoved: false },
      { configs: [], nodes: new Map([[1, node('\ud800')]]), retainRemoved: false },
      { configs: [], nodes: new Map([[1, node('a', (() => 1) as unknown as JsonValue)]]), retainRemoved: false },
    ];
    for (const membership of wrong) {
      assert.throws(() => encodeMembership(membership), RangeError);
    }
  });

  test('roundTripNodes rejects undecodable nodes, and returns the others as decoded', () => {
    const infinite = new Map([[1, node('a', Number.POSITIVE_INFINITY)]]);
    assert.throws(() => roundTripNodes(infinite), { code: 'SERIALIZATION', message: /marked as present, but is null/ });
    const given = new Map([[1, node('a', { zones: ['b', null] })]]);
    assert.deepStrictEqual(roundTripNodes(given), given);
  });
});
