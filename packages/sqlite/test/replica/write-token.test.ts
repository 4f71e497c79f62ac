import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { decodeEnvelope, encodeEnvelope } from '../../src/replica/envelope.ts';
import { type BatchOutcome, WriteToken } from '../../src/replica/write-token.ts';

/** Two nodes that observe the same log. */
class Two {
  readonly nodes: readonly [WriteToken, WriteToken] = [new WriteToken(60_000), new WriteToken(60_000)];

  observe(node: 0 | 1, wantsToken: boolean, outcome: BatchOutcome, extendedMs: number = 0): void {
    for (const token of this.nodes) {
      token.observe({ sender: this.nodes[node].ownId, wantsToken }, outcome, extendedMs);
    }
  }

  /** For each node, whether it may write now. */
  get mayWrite(): readonly boolean[] {
    return this.nodes.map((token) => token.waitMs() === 0);
  }
}

describe('the write token', () => {
  test('alternates between two writers, and is free when neither writes', () => {
    const two = new Two();
    assert.deepEqual(two.mayWrite, [true, true]);
    two.observe(0, true, 'accepted');
    two.observe(1, false, 'lost');
    // This batch was already in flight when its node learned of the other writer.
    two.observe(0, true, 'accepted');
    assert.deepEqual(two.mayWrite, [false, true]);
    two.observe(1, true, 'accepted');
    assert.deepEqual(two.mayWrite, [true, false]);
    two.observe(0, false, 'accepted');
    assert.deepEqual(two.mayWrite, [false, true]);
    two.observe(1, false, 'none');
    assert.deepEqual(two.mayWrite, [true, true]);
  });

  test('is held for the requested time, or until the next batch of its holder', () => {
    const two = new Two();
    two.observe(0, true, 'none');
    two.observe(1, true, 'accepted', 1_000_000);
    assert.deepEqual([two.mayWrite, two.nodes[1].isExtended], [[false, true], true]);
    // A request that was sent before the hold began does not end it.
    two.observe(1, true, 'none');
    assert.ok(two.nodes[0].waitMs() > 60_000);
    two.observe(1, false, 'accepted');
    assert.deepEqual([two.mayWrite, two.nodes[1].isExtended], [[true, false], false]);
  });

  test('caps the hold time at the transaction limit and ignores non-numbers', () => {
    const two = new Two();
    two.observe(1, true, 'accepted', 2 ** 40);
    assert.ok(two.nodes[0].waitMs() <= 3_600_500);
    // SQLite does not enforce the column's type.
    two.observe(1, false, 'accepted', '1e9' as unknown as number);
    assert.deepEqual(two.mayWrite, [true, true]);
  });

  test('skips a crashed holder even while other nodes keep writing', () => {
    const token = new WriteToken(5);
    token.observe({ sender: 'dead', wantsToken: true }, 'none');
    token.observe({ sender: token.ownId, wantsToken: true }, 'none');
    let count = 0;
    for (; !token.isHeld && count < 1_000_000; count += 1) {
      token.observe({ sender: 'other', wantsToken: true }, 'accepted');
      token.waitMs();
    }
    assert.ok(token.isHeld);
  });

  test('is requested in an envelope, which decodes to an empty announcement if truncated', () => {
    const sent = { sender: '0123456789abcdef', wantsToken: true, hasNoHold: true, batch: Buffer.from('batch') };
    assert.deepEqual(decodeEnvelope(encodeEnvelope(sent)), sent);
    const nothing = { sender: '000000', wantsToken: false, hasNoHold: false, batch: new Uint8Array(0) };
    assert.deepEqual(decodeEnvelope(new Uint8Array(3)), nothing);
  });
});
