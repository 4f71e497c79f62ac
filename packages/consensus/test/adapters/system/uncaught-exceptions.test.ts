import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';

const PORTS = new URL('../../../src/base/system/system-ports.ts', import.meta.url);

function runProgram(text: string): { readonly status: number | null; readonly stdout: string } {
  const program = `import { systemTimers } from '${PORTS}'; systemTimers.countUncaughtExceptions(); ${text}`;
  const { status, stdout } = spawnSync(process.execPath, ['--input-type=module', '-e', program], { encoding: 'utf8' });
  return { status, stdout };
}

test("the system timers count an uncaught exception before the application's handler runs", () => {
  const result = runProgram(`
    process.prependListener('uncaughtException', () => process.stdout.write(\`\${systemTimers.countUncaughtExceptions()} \`));
    setTimeout(() => { throw new Error('thrown'); });
    setTimeout(() => Promise.reject(new Error('rejected')));`);
  assert.deepEqual(result, { status: 0, stdout: '1 2 ' });
});

test('counting does not keep a process without a handler from exiting', () => {
  assert.equal(runProgram("setTimeout(() => { throw new Error('thrown'); });").status, 1);
});
