import assert from 'node:assert/strict';
import { test } from 'node:test';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

const kinds = { list };

test('5,000 first writes to one group wait instead of failing', async () => {
  const hosts = await TestHosts.start({ kinds, hostCount: 1 });
  const group = hosts.connect([1]).client.group('list', 'a');
  const lengths = await hosts.run(Promise.all(Array.from({ length: 5000 }, () => group.propose('x'))));
  assert.equal(Math.max(...lengths), 5000);
});
