import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';

const PORTS = new URL('../../../src/base/system/system-ports.ts', import.meta.url);

function runProgram(text: string, before = ''): { readonly status: number | null; readonly stdout: string } {
  const program = `import { systemTimers } from '${PORTS}'; ${before} systemTimers.countUncaughtExceptions(); ${text}`;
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

for (const method of ['on', 'once']) {
  test(`the system timers count a rejection that the application listens for with ${method}`, () => {
    const result = runProgram(`
      process.${method}('unhandledRejection', () => process.stdout.write(\`\${systemTimers.countUncaughtExceptions()}\`));
      Promise.reject(new Error('rejected'));`);
    assert.deepEqual(result, { status: 0, stdout: '1' });
  });
}

test('a listener that is older than the count is noticed', () => {
  const listen =
    "process.on('unhandledRejection', () => process.stdout.write(String(systemTimers.countUncaughtExceptions())));";
  const result = runProgram("Promise.reject(new Error('rejected'));", listen);
  assert.deepEqual(result, { status: 0, stdout: '1' });
});

for (const [title, text] of Object.entries({
  'never had a listener': '',
  'has removed its listener': "process.on('unhandledRejection', ignore).off('unhandledRejection', ignore);",
  'has removed all listeners':
    "process.on('unhandledRejection', ignore).on('unhandledRejection', ignore).removeAllListeners('unhandledRejection');",
  'has used up its listener': "process.once('unhandledRejection', ignore); Promise.reject(new Error('first'));",
})) {
  test(`a rejection ends a process with two copies of the library that ${title}`, () => {
    const result = runProgram(`
      (await import('${PORTS}?copy')).systemTimers.countUncaughtExceptions();
      const ignore = () => undefined;
      ${text}
      setTimeout(() => { process.stdout.write('rejecting'); Promise.reject(new Error('rejected')); });`);
    assert.deepEqual(result, { status: 1, stdout: 'rejecting' });
  });
}
