/** The scrub of the files that a kind keeps outside the shared log. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CorruptionError } from 'zlayer-consensus';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

test('the scrub leaves corrupt files to a replica that is awake, and marks them once it hibernates', async (t) => {
  const verify = t.mock.fn((_replica: unknown, _options: { readonly isAwake: boolean }) => Promise.resolve());
  const markCorrupt = t.mock.fn();
  const kinds = { list: { ...list, files: { verify, markCorrupt } } };
  const hosts = await TestHosts.start({ kinds, hostCount: 1, hibernateAfterMs: 10_000, scrubIntervalMs: 1000 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  verify.mock.resetCalls();
  verify.mock.mockImplementation(() => Promise.reject(new CorruptionError('the file is damaged')));
  await hosts.advance(5000);
  assert.deepEqual(new Set(verify.mock.calls.map((call) => call.arguments[1].isAwake)), new Set([true]));
  assert.deepEqual([markCorrupt.mock.callCount(), hosts.awakeCount], [0, 1]);
  await hosts.until(() => markCorrupt.mock.callCount() > 0, 'the files to be marked');
  assert.equal(hosts.awakeCount, 0);
});
