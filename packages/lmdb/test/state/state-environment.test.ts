import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import { sumsOf } from '../../src/rows/row-sums.ts';
import type { Row } from '../../src/rows/sorted-changes.ts';
import { ALL_ROWS, rowKey, tablePrefix } from '../../src/rows/state-key.ts';
import { historyApplied, makeDirectory } from './state-kit.ts';

async function writeAndRead(context: TestContext, sizes: readonly number[]): Promise<readonly Row[]> {
  const rows = sizes.map((size, at): Row => [rowKey(tablePrefix('t'), at), new Uint8Array(size).fill(at + 1)]);
  const environment = await StateEnvironment.create(makeDirectory(context));
  await environment.write(rows, historyApplied(1), sumsOf(null));
  const found = [...environment.rows(ALL_ROWS)];
  await environment.close();
  assert.deepEqual(found, rows);
  return found;
}

test('shares buffers between the small rows of a range', async (context) => {
  const rows = await writeAndRead(context, new Array(1000).fill(100));
  const { size } = new Set(rows.map(([, value]) => value.buffer));
  assert.ok(size < 100, `${size} buffers`);
});

test('returns rows of any size that stay valid after further reads and after close', async (context) => {
  const sizes = [6, 12, 14, 16, 20].flatMap((bits) => [-5, -4, -3, 0].map((more) => 2 ** bits + more));
  await writeAndRead(context, [0, ...sizes, ...sizes.toReversed()]);
});
