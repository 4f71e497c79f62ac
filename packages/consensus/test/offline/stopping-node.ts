/** A single node in its own process, which some requests stop. Arguments: directory, address, and `memory` or `lmdb`. */
import { writeSync } from 'node:fs';
import { join } from 'node:path';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { LmdbStateMachine } from '../../../lmdb/src/index.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import { startNode } from '../../src/index.ts';

const [directory = '', address = '', kind] = process.argv.slice(2);

function stopFor(request: string): void {
  if (request === 'good') {
    return;
  }
  writeSync(1, `stopping at ${request}\n`);
  const hoard: number[][] = [];
  while (request !== 'throw') {
    if (request === 'allocate') {
      hoard.push(new Array(100_000).fill(1));
    }
  }
  throw new Error('cannot apply this request');
}

/** Both respond with the number of requests that they have applied. */
const stateMachine: StateMachine<string, number, unknown> =
  kind === 'lmdb'
    ? new LmdbStateMachine({
        directory: join(directory, 'state'),
        fatalApplyErrors: true,
        apply(transaction, request: string) {
          stopFor(request);
          const table = transaction.table<string, number>('counts');
          const count = (table.get('all') ?? 0) + 1;
          table.put('all', count);
          return count;
        },
      })
    : new MemStateMachine({
        initialState: (): string[] => [],
        fatalApplyErrors: true,
        apply(state, request: string) {
          stopFor(request);
          return state.push(request);
        },
      });
const node = await startNode({ id: 1, address, peers: [address], directory, stateMachine, config: REAL_TIME_CONFIG });
// The requests of one message share an entry. The process ends once the node has stopped.
process.on('message', (requests: string[]) => {
  Promise.all(requests.map((request) => node.propose(request))).catch(() =>
    node.shutdown().finally(() => process.exit(1)),
  );
});
writeSync(1, 'ready\n');
