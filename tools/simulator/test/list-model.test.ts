import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkLinearizability } from '../../../packages/testing/src/linearizability/check-linearizability.ts';
import type { Operation } from '../../../packages/testing/src/linearizability/operation.ts';
import { type ListInput, listModel, resolveAppends } from '../groups/list-model.ts';

/** A call without an output has an unknown outcome. */
type Call = readonly [input: ListInput, output?: string];

const append = (item: string): ListInput => ({ type: 'append', key: 'k', item });
const READ: ListInput = { type: 'read', key: 'k' };
const DELETE: ListInput = { type: 'delete', key: 'k' };

/** Checks calls that are made one after the other. */
function verdictOf(...calls: readonly Call[]): string {
  const operations = calls.map(([input, output], position): Operation<ListInput, string> => {
    const call = { process: position, input, callAt: position };
    return output === undefined ? { ...call, type: 'unknown' } : { ...call, type: 'ok', output, returnAt: position };
  });
  return checkLinearizability(resolveAppends(operations), listModel()).verdict;
}

test('a group loses its items only in a deletion that has found it', () => {
  assert.equal(verdictOf([append('a'), 'a'], [DELETE, 'true'], [DELETE, 'false'], [READ, '']), 'linearizable');
  assert.equal(verdictOf([append('a'), 'a'], [DELETE], [READ, 'a'], [READ, '']), 'linearizable');
  assert.equal(verdictOf([append('a'), 'a'], [READ, '']), 'violation');
  assert.equal(verdictOf([append('a'), 'a'], [DELETE, 'false']), 'violation');
  assert.equal(verdictOf([append('a'), 'a'], [DELETE, 'true'], [append('b'), 'ab']), 'violation');
});

test('appends with unknown outcomes take effect at most once, in one order, and after their call', () => {
  const unknown = [...'abcdefghijklmnop'].map((item): Call => [append(item)]);
  assert.equal(verdictOf(...unknown, [READ, 'ponmlkjihgfedc']), 'linearizable');
  assert.equal(verdictOf(...unknown, [READ, 'ba'], [READ, 'ab']), 'violation');
  assert.equal(verdictOf(...unknown, [READ, 'aa']), 'violation');
  assert.equal(verdictOf([READ, 'a'], [append('a')]), 'violation');
});
