import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ProtocolError } from '../../src/base/errors.ts';
import { StateReplacement } from '../../src/cluster/state-replacement.ts';
import { Workspace } from '../features/offline/durable-cluster.ts';

for (const role of ['source', 'receiver']) {
  test(`replaceState works with a ${role} that rejects the size of a state, as release 0.3.0 does`, async (t) => {
    const { handle } = StateReplacement.prototype;
    const older: typeof handle = function (this: StateReplacement, request, limit) {
      const isUnknown = role === 'source' ? request.step === 'measure' : 'sourceBytes' in request;
      return isUnknown ? Promise.reject(new ProtocolError('invalid request')) : handle.call(this, request, limit);
    };
    t.mock.method(StateReplacement.prototype, 'handle', older);
    const [{ node }] = await (await Workspace.prepare(t)).three();
    assert.equal((await node.replaceState({ from: 2, to: [3] })).backups.length, 1);
  });
}
