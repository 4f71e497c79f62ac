import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';

test('a node with a small heap refuses status streams beyond its limit, until others have ended', async (t) => {
  const [address] = await freeAddresses(1);
  const program = `
    import { startNode } from '${new URL('../../src/index.ts', import.meta.url)}';
    const state = { initialState: () => ({}), apply: () => null };
    await startNode({ id: 1, address: '${address}', peers: ['${address}'], directory: null, authToken: 'the-cluster-secret', ...state });
    process.send('ready');`;
  const command = [...NODE_COMMAND, '--max-old-space-size=96'];
  await new NodeProcess(t, ['--input-type=module', '--eval', program], { command }).nextMessage();
  const options = { headers: { authorization: 'Bearer the-cluster-secret' }, signal: AbortSignal.timeout(60_000) };
  const watch = (): Promise<Response> => fetch(`http://${address}/raft/watch`, options);
  const streams: Response[] = [];
  while (streams.length < 256) {
    streams.push(...(await Promise.all(Array.from({ length: 32 }, watch))));
  }
  assert.ok(streams.every(({ ok }) => ok));
  const refused = await watch();
  assert.equal(refused.status, 503);
  assert.match(await refused.text(), /already serves 256 status streams/);
  await Promise.all(streams.map(({ body }) => body?.cancel()));
  let next = await watch();
  while (!next.ok) {
    next = await watch();
  }
  await next.body?.cancel();
});
