import assert from 'node:assert/strict';
import { test } from 'node:test';

const CHECKS = ['../../src/base/system/check-node-version.ts', '../../../sqlite/src/system/node-sqlite.ts'];

test('the packages refuse a Node.js below 26.1, and accept every later one', async (t) => {
  const real = Object.getOwnPropertyDescriptor(process.versions, 'node');
  t.after(() => Object.defineProperty(process.versions, 'node', real));
  for (const check of CHECKS) {
    // The query makes Node.js evaluate the module again.
    const importOn = (version: string): Promise<unknown> => {
      Object.defineProperty(process.versions, 'node', { value: version });
      return import(`${check}?${version}`);
    };
    for (const version of ['24.24.1', '26.0.0']) {
      await assert.rejects(importOn(version), /needs Node\.js 26\.1 or newer/);
    }
    for (const version of ['26.1.0', '26.9.0', '26.10.0', '27.0.0']) {
      await importOn(version);
    }
  }
});
