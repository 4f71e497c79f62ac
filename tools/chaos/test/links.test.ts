import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Member } from '../cluster/cluster.ts';
import { cutOf } from '../nemesis/network-faults.ts';
import { CLEAR, type Link, LinkTable, linksAmong, linksBetween } from '../network/link.ts';

const FIVE = [3, 1, 0, 4, 2].map((slot) => new Member(slot));

/** Returns the slots that `from` can send to and receive from when these links are cut. */
function open(links: readonly Link[], from: number): { readonly sends: number[]; readonly receives: number[] } {
  const isCut = (link: Link): boolean => links.some(({ from: a, to: b }) => a === link.from && b === link.to);
  const others = [0, 1, 2, 3, 4].filter((slot) => slot !== from);
  return {
    sends: others.filter((to) => !isCut({ from, to })),
    receives: others.filter((to) => !isCut({ from: to, to: from })),
  };
}

describe('links between nodes', () => {
  test('combines overlapping impairments, and removes each independently', () => {
    const table = new LinkTable();
    const link = { from: 0, to: 1 };
    const takeBackDelay = table.add([link], { delayMs: 50 });
    const takeBackCut = table.add(linksAmong([0, 1, 2]), { isCut: true, delayMs: 20 });
    assert.deepEqual(table.of(link), { ...CLEAR, isCut: true, delayMs: 50 });
    assert.deepEqual(table.of({ from: 1, to: 0 }), { ...CLEAR, isCut: true, delayMs: 20 });
    takeBackCut();
    assert.deepEqual(table.of(link), { ...CLEAR, delayMs: 50 });
    takeBackDelay();
    assert.deepEqual(table.of(link), CLEAR);
  });

  test('lists links in both directions, and none from a node to itself', () => {
    assert.deepEqual(linksAmong([0, 1]), [
      { from: 0, to: 1 },
      { from: 1, to: 0 },
    ]);
    assert.deepEqual(linksBetween([2], [1, 2]), [
      { from: 2, to: 1 },
      { from: 1, to: 2 },
    ]);
  });

  test('cuts both directions for `leader`, inbound links for `deaf` and outbound links for `mute`', () => {
    assert.deepEqual(open(cutOf('leader', FIVE).links, 3), { sends: [], receives: [] });
    assert.deepEqual(open(cutOf('deaf', FIVE).links, 3), { sends: [0, 1, 2, 4], receives: [] });
    assert.deepEqual(open(cutOf('mute', FIVE).links, 3), { sends: [], receives: [0, 1, 2, 4] });
  });

  test('splits five nodes into three and two for `halves`', () => {
    const { links } = cutOf('halves', FIVE);
    assert.deepEqual(open(links, 3), { sends: [0, 1], receives: [0, 1] });
    assert.deepEqual(open(links, 4), { sends: [2], receives: [2] });
  });

  test('lets only one node reach all others for `bridge`', () => {
    const { links } = cutOf('bridge', FIVE);
    assert.deepEqual(open(links, 3).sends, [0, 1, 2, 4]);
    for (const slot of [0, 1, 2, 4]) {
      assert.equal(open(links, slot).sends.length, 2);
    }
  });

  test('lets each node reach two others for `ring`', () => {
    const { links } = cutOf('ring', FIVE);
    for (const slot of [0, 1, 2, 3, 4]) {
      const { sends, receives } = open(links, slot);
      assert.equal(sends.length, 2);
      assert.deepEqual(sends, receives);
    }
  });
});
