/** What a host of groups reports about an `apply`. The test kit's strict checks are in determinism.slow.test.ts. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ApplyContext } from '../../../src/base/ports/apply-function.ts';
import { logId } from '../../../src/core/ids.ts';
import { ApplyGuard } from '../../../src/features/determinism/apply-guard.ts';

test('the warning about a state that is not plain data says that groups may share the initial objects', () => {
  const warnings: string[] = [];
  const onViolation = ({ message }: Error): void => void warnings.push(message);
  const guard = new ApplyGuard({ mode: 'report', clock: { nowMs: () => 0 }, onViolation });
  const apply = guard.wrap(() => null, { isInMemory: true });
  // Safe: the guard reads only the log ID.
  apply({ shop: new URL('https://shop.example/') }, null, { logId: logId(1, 3) } as ApplyContext);
  assert.match(warnings.join(), /URL .* state\.shop, .* initialState, .* groups may share its objects$/);
});
