/** Replaces one key with 200 values of 1 MiB that have a TTL, and reports what the store keeps afterwards. */
import { setTimeout } from 'node:timers/promises';
import { startNode } from 'zlayer-consensus';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { coordinate, memoryStateMachine, type Request, type Response, storeApp } from '../../src/store.ts';

const [address = ''] = await freeAddresses(1);
const state = memoryStateMachine();
const app = storeApp(state);
const node = await startNode<unknown, Request, Response>({ id: 1, address, peers: [address], directory: null, app });
const keys = coordinate(node, state, { retainedMs: 0 });
for (let round = 0; round < 200; round += 1) {
  await keys.put('config', Buffer.alloc(2 ** 20, round), { ttlMs: 3_600_000 });
}
const kept = () => ({ revisions: state.revisions.newest - state.revisions.oldest + 1, leases: state.leases().length });
for (let poll = 0; poll < 300 && (kept().revisions > 129 || kept().leases > 1); poll += 1) {
  await setTimeout(100);
}
process.send?.(kept());
await keys.shutdown();
