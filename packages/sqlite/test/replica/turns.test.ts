import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { decodeSent, encodeSent } from '../../src/replica/sent-entry.ts';
import { type Fate, Turns } from '../../src/replica/turns.ts';

/** The views that two nodes have of the same log. */
class Two {
  readonly nodes: readonly [Turns, Turns] = [new Turns(60_000), new Turns(60_000)];

  note(node: 0 | 1, wantsTurn: boolean, fate: Fate, grantedMs: number = 0): void {
    for (const turns of this.nodes) {
      turns.note({ sender: this.nodes[node].ownName, wantsTurn }, fate, grantedMs);
    }
  }

  /** Which of them may write. */
  get mayWrite(): readonly boolean[] {
    return this.nodes.map((turns) => turns.restMs() === 0);
  }
}

describe('turns', () => {
  test('go from one node to the next while both write, and are nobody’s when none does', () => {
    const two = new Two();
    assert.deepEqual(two.mayWrite, [true, true]);
    two.note(0, true, 'counts');
    two.note(1, false, 'lost');
    // This group was on its way before its node heard that it is not alone.
    two.note(0, true, 'counts');
    assert.deepEqual(two.mayWrite, [false, true]);
    two.note(1, true, 'counts');
    assert.deepEqual(two.mayWrite, [true, false]);
    two.note(0, false, 'counts');
    assert.deepEqual(two.mayWrite, [false, true]);
    two.note(1, false, 'none');
    assert.deepEqual(two.mayWrite, [true, true]);
  });

  test('last as long as a node has asked for, and end with its next group', () => {
    const two = new Two();
    two.note(0, true, 'none');
    two.note(1, true, 'counts', 1_000_000);
    assert.deepEqual([two.mayWrite, two.nodes[1].isGranted], [[false, true], true]);
    // It had asked for its turn before.
    two.note(1, true, 'none');
    assert.ok(two.nodes[0].restMs() > 60_000);
    two.note(1, false, 'counts');
    assert.deepEqual([two.mayWrite, two.nodes[1].isGranted], [[true, false], false]);
  });

  test('last no longer than a transaction may, whatever a node asks for', () => {
    const two = new Two();
    two.note(1, true, 'counts', 2 ** 40);
    assert.ok(two.nodes[0].restMs() <= 3_600_500);
    // A cast: the column of the file holds anything.
    two.note(1, false, 'counts', '1e9' as unknown as number);
    assert.deepEqual(two.mayWrite, [true, true]);
  });

  test('pass by one that has died, also if others write all the time', () => {
    const turns = new Turns(5);
    turns.note({ sender: 'dead', wantsTurn: true }, 'none');
    turns.note({ sender: turns.ownName, wantsTurn: true }, 'none');
    let count = 0;
    for (; !turns.isOwn && count < 1_000_000; count += 1) {
      turns.note({ sender: 'other', wantsTurn: true }, 'counts');
      turns.restMs();
    }
    assert.ok(turns.isOwn);
  });

  test('are told in an entry, of which too few bytes say nothing', () => {
    const sent = { sender: '0123456789abcdef', wantsTurn: true, isBrief: true, group: Buffer.from('group') };
    assert.deepEqual(decodeSent(encodeSent(sent)), sent);
    const nothing = { sender: '000000', wantsTurn: false, isBrief: false, group: new Uint8Array(0) };
    assert.deepEqual(decodeSent(new Uint8Array(3)), nothing);
  });
});
