import assert from 'node:assert/strict';
import { test } from 'node:test';
import { groupTestFiles } from './test-groups.ts';

const CORE = 'packages/consensus/test/core';
const PLAIN = "import { test } from 'node:test';\ndescribe('a', () => {\n  before(start);\n});";

test('groups the fast files of each folder, and keeps every other file', () => {
  const together = [`${CORE}/a.test.ts`, `${CORE}/handler/b.test.ts`];
  const alone = [
    `${CORE}/c.slow.test.ts`,
    'packages/consensus/test/engine/d.test.ts',
    'packages/sqlite/test/e.test.ts',
    'packages/lmdb/test/f.test.ts',
  ];
  assert.deepEqual(
    groupTestFiles([...together, ...alone], () => PLAIN),
    [together, ...alone.map((path) => [path])],
  );
});

test('gives a file its own process if it has a global hook, or uses the process or real time', () => {
  const [first, second] = [`${CORE}/a.test.ts`, `${CORE}/b.test.ts`];
  for (const source of ['afterEach(close);', "process.on('warning', f);", 'ports: REAL_TIME', "from 'node:net'"]) {
    const groups = groupTestFiles([first, second], (path) => (path === first ? source : PLAIN));
    assert.deepEqual(groups, [[first], [second]], source);
  }
});
