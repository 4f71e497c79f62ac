/** Ordered reads over large numbers of changes that are still buffered in memory. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import type { StateReadTransaction } from '../../src/rows/state-transaction.ts';
import { entry, openMachine, stateOf } from './state-kit.ts';
import { openFixture } from './transaction-fixture.ts';

function firstOf(transaction: StateReadTransaction): number | undefined {
  for (const [key] of transaction.table<number, number>('t').range({ limit: 1 })) {
    return key;
  }
  return undefined;
}

describe('changes that are not on disk yet', () => {
  test('are visible to reads and to the next request, even 300,000 from one request', async (context) => {
    const fixture = await openFixture(context);
    await fixture.apply((transaction) => {
      const table = transaction.table<number, number>('t');
      for (let i = 299_999; i >= 0; i--) {
        table.put(i, i);
      }
    });
    assert.equal(fixture.machine.read(firstOf), 0);
    const taken = await fixture.apply((transaction) => {
      const first = firstOf(transaction);
      transaction.table<number, number>('t').remove(0);
      return first;
    });
    assert.equal(taken, 0);
    assert.equal(fixture.machine.read(firstOf), 1);
  });

  test('can remove all rows of a large table in one request', async (context) => {
    const fixture = await openFixture(context);
    await fixture.apply((transaction) => {
      for (let i = 0; i < 60_000; i++) {
        transaction.table<number, number>('t').put(i, i);
      }
    });
    await fixture.writeToDisk();
    const removed = await fixture.apply((transaction) => {
      const table = transaction.table<number, number>('t');
      let count = 0;
      for (const [key] of table.range()) {
        table.remove(key);
        count += 1;
      }
      return count;
    });
    assert.equal(removed, 60_000);
    assert.equal(await fixture.apply(firstOf), undefined);
    assert.equal(fixture.machine.read(firstOf), undefined);
  });

  test('are not affected by a read that overflows the stack', async (context) => {
    const fixture = await openFixture(context);
    await fixture.apply((transaction) => {
      for (let i = 0; i < 100; i++) {
        transaction.table<number, number>('t').put(i, i);
      }
    });
    let failed = 0;
    // Each attempt on the way back from the deepest call has slightly more stack space.
    const dive = (): void => {
      try {
        dive();
      } catch {
        // The stack limit was reached.
      }
      if (failed > 500) {
        return;
      }
      try {
        fixture.machine.read(firstOf);
      } catch {
        failed += 1;
      }
    };
    dive();
    assert.ok(failed > 0);
    assert.equal(await fixture.apply(firstOf), 0);
  });

  test('appear in key order however range scans and changes alternate', async (context) => {
    const fixture = await openFixture(context);
    const steps = fc.array(fc.record({ keys: fc.array(fc.nat(300), { maxLength: 60 }), isRemoval: fc.boolean() }));
    let run = 0;
    await fc.assert(
      fc.property(steps, async (all) => {
        run += 1;
        const name = `run ${run}`;
        const model = new Map<number, number>();
        for (const [i, { keys, isRemoval }] of all.entries()) {
          for (const key of keys) {
            if (isRemoval) {
              model.delete(key);
            } else {
              model.set(key, i);
            }
          }
          const found = await fixture.apply((transaction) => {
            const table = transaction.table<number, number>(name);
            for (const key of keys) {
              if (isRemoval) {
                table.remove(key);
              } else {
                table.put(key, i);
              }
            }
            return [[...table.range()], [...table.range({ from: 50, to: 200, reverse: true })]];
          });
          const rows = [...model].sort(([a], [b]) => a - b);
          const part = rows.filter(([key]) => key >= 50 && key < 200).reverse();
          assert.deepEqual(found, [rows, part]);
        }
      }),
      { numRuns: 50 },
    );
  });

  test('are bounded: large requests in one call are applied a few at a time and resolve together', async (context) => {
    const machine = await openMachine(context);
    const set = (index: number) => Object.fromEntries(Array.from({ length: 1000 }, (_, i) => [`${index} ${i}`, i]));
    const results = machine.apply(Array.from({ length: 50 }, (_, i) => entry(i + 1, { set: set(i + 1) })));
    assert.ok(results instanceof Promise);
    // Buffered changes are bounded, however far the node has to catch up.
    const { index } = machine.applied().lastApplied;
    assert.ok(index > 0 && index < 20, `${index} applied at once`);
    assert.equal(Object.keys(stateOf(machine)).length, 1000 * index);
    assert.deepEqual(await results, new Array(50).fill(1000));
    assert.equal(Object.keys(stateOf(machine)).length, 50_000);
  });
});
