/** A durable node that acquires the same lock in a loop and reports each acquisition and release. */
import { createServer } from 'node:http';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { ConsensusNodeBuilder, openDurableStorage } from 'zlayer-consensus';
import { HttpNetwork, raftService } from 'zlayer-consensus/network/http';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { coordinate } from '../../src/client/coordination.ts';
import { diskStateMachine } from '../../src/state-machine/disk-state-machine.ts';

/** Sent on acquisition and on release. `atNs` is the monotonic clock, which all processes share. */
export interface LockMessage {
  readonly token: number;
  readonly type: 'held' | 'released';
  readonly atNs: string;
}

process.on('disconnect', () => process.exit());
const [directory = '', own = '', ...peers] = process.argv.slice(2);
const id = peers.indexOf(own) + 1;
const state = diskStateMachine({ directory: join(directory, 'state') });
const storage = await openDurableStorage({ directory: join(directory, 'log') });
const quick = { electionTimeoutMinMs: 500, electionTimeoutMaxMs: 1000, heartbeatIntervalMs: 100 };
const node = await new ConsensusNodeBuilder(id, own)
  .withConfig(quick)
  .withLogger(SILENT_LOGGER)
  .buildWith(storage, state, new HttpNetwork());
const raft = raftService(node.raft, { allowUnauthenticatedLoopback: true });
raft.attach(createServer(raft).listen(Number(own.split(':')[1]), '127.0.0.1'));
await node.bootstrapIfNeeded({ peers });
const keys = coordinate(node, state);

function report(message: Omit<LockMessage, 'atNs'>): void {
  process.send?.({ ...message, atNs: `${process.hrtime.bigint()}` } satisfies LockMessage);
}

for (;;) {
  // Returns after each completed task. A lost lock or an outage is retried inside `leaderTask`.
  await keys.leaderTask('lock', { ttlMs: 2000 }, async (held) => {
    report({ token: held.token, type: 'held' });
    for (let turn = 0; turn < 50; turn += 1) {
      await setImmediate();
    }
    if (!held.signal.aborted) {
      report({ token: held.token, type: 'released' });
    }
  });
}
