import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Cluster } from '../support/cluster.ts';

describe('a config value that cannot be parsed', () => {
  test('leaves the last valid value in place, even if that was never read', async (t) => {
    const cluster = await Cluster.start(t);
    const leader = await cluster.leader();
    const { keys, node } = leader;
    const client = cluster.client(t, [leader]);
    const [onNode, onClient] = [await keys.config('limit', JSON.parse), await client.config('limit', JSON.parse)];
    const put = (text: string) => ({ type: 'put', key: Buffer.from('limit'), value: Buffer.from(text) }) as const;
    // One entry, so that no reader can run between the two puts.
    await node.propose({ type: 'batch', requests: ['1', '2', '{', '['].map(put) });
    assert.deepEqual([onNode.value, onNode.error instanceof SyntaxError], [2, true]);
    // Each iteration is a round trip to a node, which gives the watch time to deliver the changes.
    while (onClient.error === null) {
      await client.get('limit');
    }
    assert.equal(onClient.value, 2);
    await keys.put('limit', '3');
    await keys.put('limit', '{');
    await node.propose({ type: 'compact', revision: await keys.put('other', '') });
    assert.equal(onNode.value, 3);
  });
});
