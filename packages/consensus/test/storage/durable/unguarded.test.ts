import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openDurableStorage } from '../../../src/storage/durable/open-durable-storage.ts';
import { LOG_OPTIONS } from './log-process.ts';
import { temporaryDirectory } from './run-log-process.ts';

test('where a directory can hold no socket, the log opens and warns that nothing guards it', async (t) => {
  const { platform } = process;
  Object.defineProperty(process, 'platform', { value: 'win32' });
  t.after(() => Object.defineProperty(process, 'platform', { value: platform }));
  const storage = await openDurableStorage({ directory: temporaryDirectory(t) });
  const { warning = '' } = await storage.logStore.open(LOG_OPTIONS);
  await storage.close();
  assert.match(warning, /^nothing keeps a second process out of /);
});
