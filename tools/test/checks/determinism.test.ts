import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { findDeterminismViolations, parseSource } from '../../checks/lint/determinism.ts';

function countViolations(path: string, text: string): number {
  return findDeterminismViolations(parseSource(path, text)).length;
}

const bannedInCore = [
  "import { readFile } from 'node:fs';",
  "import { pack } from 'msgpackr';",
  "export { pack } from 'msgpackr';",
  "const fs = import('node:fs');",
  'async function f() {}',
  'const f = async () => {};',
  'await x;',
  'for await (const x of y) {}',
  'let p: Promise<void>;',
  'setTimeout(f, 1);',
  'const t = setInterval;',
  'setImmediate(f);',
  'globalThis.setTimeout(f, 1);',
  'queueMicrotask(f);',
  'Date.now();',
  'const d = new Date(5);',
  'let d: Date;',
  'performance.now();',
  'Math.random();',
  'crypto.subtle;',
  "console.log('x');",
  'process.exit();',
  'const o = { process };',
];

const bannedInSource = [
  "import { setTimeout } from 'node:timers/promises';",
  "import { performance } from 'node:perf_hooks';",
  "import { randomUUID } from 'node:crypto';",
  "import { randomBytes as bytes } from 'node:crypto';",
  'Date.now();',
  'new Date();',
  'Date();',
  'performance.now();',
  'globalThis.performance.now();',
  'setTimeout(f, 1);',
  'setInterval(f, 1);',
  'setImmediate(f);',
  'process.hrtime.bigint();',
  'Math.random();',
  'globalThis.Math.random();',
  'crypto.randomUUID();',
  'crypto.getRandomValues(bytes);',
  'AbortSignal.timeout(5);',
];

const allowedInSource = [
  "import { createHash } from 'node:crypto';",
  'clock.setTimeout(f, 1);',
  'interface Clock { setTimeout(f: () => void, ms: number): void; performance: number }',
  'const o = { setTimeout: 1 };',
  'new Date(nowMs).toISOString();',
  'async function f(): Promise<void> { await g(); }',
  'Math.max(1, 2);',
];

describe('findDeterminismViolations', () => {
  for (const text of bannedInCore) {
    test(`bans in core: ${text}`, () => assert.equal(countViolations('src/core/a.ts', text) >= 1, true));
  }

  for (const text of bannedInSource) {
    test(`bans outside core: ${text}`, () => {
      assert.equal(countViolations('src/engine/a.ts', text) >= 1, true);
      assert.equal(countViolations('src/system/a.ts', text), 0);
    });
  }

  test('bans instanceof with a built-in class in the libraries', () => {
    assert.equal(
      countViolations('packages/sqlite/src/system/a.ts', 'a instanceof Error || b instanceof Uint8Array;'),
      2,
    );
    assert.equal(countViolations('packages/sqlite/src/a.ts', 'a instanceof ReplicaFileError;'), 0);
    assert.equal(countViolations('packages/sqlite/test/a.ts', 'a instanceof Error;'), 0);
  });

  for (const text of allowedInSource) {
    test(`allows outside core: ${text}`, () => assert.equal(countViolations('src/engine/a.ts', text), 0));
  }

  test('applies the same rules to the other packages', () => {
    assert.equal(countViolations('packages/sqlite/src/a.ts', 'Date.now();'), 1);
    assert.equal(countViolations('packages/sqlite/test/a.test.ts', 'Date.now();'), 0);
  });

  test('bans using in sources and tests, because Node.js 22 does not support it', () => {
    const text = 'async function f() { await using a = b; using c = d; }';
    assert.equal(countViolations('src/system/a.ts', text), 2);
    assert.equal(countViolations('test/a.test.ts', text), 2);
    assert.equal(countViolations('test/a.test.ts', 'const a = 1; let b = 2; var c = 3;'), 0);
  });

  test('reports the location and a remedy', () => {
    const source = parseSource('src/engine/a.ts', '/** Doc. */\nfunction f() {\n  return Date.now();\n}\n');
    assert.deepEqual(findDeterminismViolations(source), [
      {
        path: 'src/engine/a.ts',
        line: 3,
        message: 'Date.now: use the Clock port, or nowMs in core',
      },
    ]);
  });
});
