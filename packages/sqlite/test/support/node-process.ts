/** A single-node cluster that makes four concurrent deposits in a loop and reports each balance, until it is killed. */
import { join } from 'node:path';
import type { DatabaseSync } from 'node:sqlite';
import { ConsensusNodeBuilder, openDurableStorage } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';

process.on('disconnect', () => process.exit());
const directory = process.argv[2] ?? '';
const storage = await openDurableStorage({ directory });
const state = new SqliteStateMachine(join(directory, 'db'));
const quick = { electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200, heartbeatIntervalMs: 30 };
const config = { ...quick, snapshotLogsSinceLast: 20, maxInSnapshotLogToKeep: 0 };
const builder = new ConsensusNodeBuilder<Uint8Array, ApplyOutcome>(1, 'node-1').withConfig(config);
const node = await builder.withLogger(SILENT_LOGGER).buildWith(storage, state, new MemHub().network('node-1'));
state.connect(node);
await node.bootstrapIfNeeded({ peers: [node.address] });

function deposit(writer: DatabaseSync): unknown {
  writer.exec('CREATE TABLE IF NOT EXISTS account (id INTEGER PRIMARY KEY, balance INTEGER)');
  writer.exec('INSERT INTO account VALUES (1, 1) ON CONFLICT DO UPDATE SET balance = balance + 1');
  return writer.prepare('SELECT balance FROM account').get()?.['balance'];
}

async function depositForEver(): Promise<never> {
  for (;;) {
    process.send?.(await state.transaction(deposit));
  }
}

await Promise.all([1, 2, 3, 4].map(depositForEver));
