import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { SILENT } from '../support/cluster.ts';

test('watched queries get all their results, although together they exceed the largest frame', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const node = await startNode({
    id: 1,
    address,
    peers: [address],
    directory: null,
    logger: SILENT,
    initialState: () => ({ length: 0 }),
    apply: (state, length: number) => {
      state.length = length;
    },
  });
  t.after(() => node.shutdown());
  node.onQuery(({ length }, letter: string) => letter.repeat(length));
  const client = new ConsensusClient({ endpoints: [address] });
  t.after(() => client.close());
  const letters = [...'abcdefgh'];
  const watches = letters.map((letter) => client.watchQuery(letter));
  await Promise.all(watches.map((watch) => watch.next()));
  const length = 5_000_000;
  await node.propose(length);
  const results = await Promise.all(watches.map((watch) => watch.next()));
  assert.deepEqual(
    results.map(({ value }) => [String(value)[0], String(value).length]),
    letters.map((letter) => [letter, length]),
  );
});
