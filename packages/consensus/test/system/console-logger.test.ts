import assert from 'node:assert/strict';
import { test } from 'node:test';
import { consoleLogger } from '../../src/system/console-logger.ts';

test('the default logger names the cause, once, in one line', (t) => {
  const { mock } = t.mock.method(process.stderr, 'write', () => true);
  consoleLogger.error({ error: new Error('no space') }, 'the node stops for good');
  consoleLogger.warn({ error: new Error('reset') }, 'node 2: reset');
  consoleLogger.warn({ reason: 'wrong\ntoken' }, 'refused');
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[0]),
    ['the node stops for good: no space\n', 'node 2: reset\n', 'refused: wrong token\n'],
  );
});
