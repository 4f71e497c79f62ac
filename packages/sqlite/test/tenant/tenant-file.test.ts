import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { type FileOwner, TenantFile } from '../../src/tenant/tenant-file.ts';

test('a file gets another owner only after the current one has closed it', async () => {
  const file = new TenantFile({ kind: 'shop', key: 'a', id: 1, generation: 1, directory: 'never-opened' }, {});
  const newOwner = (): FileOwner => Object({ state: new SqliteStateMachine(file.path) });
  const [first, refused, next] = [newOwner(), newOwner(), newOwner()];
  file.claim(first);
  assert.throws(() => file.claim(refused), { code: 'STORAGE' });
  await refused.state.close();
  assert.equal(file.owner, first);
  await first.state.close();
  file.claim(next);
  assert.equal(file.owner, next);
});
