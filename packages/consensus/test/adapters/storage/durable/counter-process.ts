/** A single-node cluster with a counter: adds one, sends the sum to its parent, and waits to be killed. */

import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { MemHub } from '../../../../src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../../src/adapters/storage/data-directory.ts';
import { MemStateMachine } from '../../../../src/adapters/storage/memory/index.ts';
import { ConsensusNodeBuilder } from '../../../../src/node/consensus-node-builder.ts';

const storage = await openDurableStorage({ directory: process.argv[2] ?? '' });
const counter = new MemStateMachine<{ sum: number }, number, number>({
  initialState: () => ({ sum: 0 }),
  apply(state, add) {
    state.sum += add;
    return state.sum;
  },
});
const node = await new ConsensusNodeBuilder<number, number>(1, 'n1')
  .withConfig({ snapshotLogsSinceLast: 4, maxInSnapshotLogToKeep: 1 })
  .withLogger(SILENT_LOGGER)
  .buildWith(storage, counter, new MemHub().network('n1'));
await node.bootstrapIfNeeded({ peers: [node.address] });
process.send?.(await node.propose(1));
process.once('disconnect', () => process.exit());
