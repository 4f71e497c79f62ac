import assert from 'node:assert/strict';
import { test } from 'node:test';
import { types } from 'node:util';
import { memoryKind } from '../src/routing/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

test('the query of a memoryKind gets a view, unless guardsQueries is false', async () => {
  const options = { initialState: () => ({}), apply: () => null, query: (state: object) => types.isProxy(state) };
  const kinds = { guarded: memoryKind(options), plain: memoryKind({ ...options, guardsQueries: false }) };
  const hosts = await TestHosts.start({ kinds });
  for (const kind of ['guarded', 'plain'] as const) {
    const group = hosts.host(1).group(kind, 'a');
    await hosts.run(group.propose(undefined));
    assert.equal(await hosts.run(group.query(undefined as never)), kind === 'guarded');
  }
});
