import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isMarkedSuperseded, withMark, withoutMark } from '../../src/base/superseded-mark.ts';

for (const metadata of [null, { zone: 'a' }, 'zone a', '', ['a', 'b'], 0, false]) {
  test(`a member has the metadata ${JSON.stringify(metadata)} again once its mark is removed`, () => {
    const marked = withMark(metadata);
    assert.equal(isMarkedSuperseded({ metadata: marked }), true);
    assert.deepEqual(withoutMark(marked), metadata);
  });
}
