/** A node with a state in LMDB, for the scenario `scale`. */
import { join } from 'node:path';
import { type ConsensusNode, startNode } from 'zlayer-consensus';
import { LmdbStateMachine, type StateReadTransaction } from 'zlayer-consensus-lmdb';
import { serveRpc } from '../../shared/rpc.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';

export type ScaleMethods = {
  /** Resolves with the time until the node has answered a read, in ms. */
  readonly start: {
    readonly params: { directory: string; id: number; peers: readonly string[] };
    readonly result: number;
  };
  readonly lead: { readonly params: null; readonly result: null };
  readonly fill: { readonly params: { bytes: number }; readonly result: null };
  /** Changes a row, and resolves once a checksum covers that change, so that the next start checks its replay. */
  readonly change: { readonly params: null; readonly result: null };
  /** Each call writes or reads one of `SMALL_ROWS` small rows. */
  readonly load: { readonly params: LoadOptions & { isWrite: boolean }; readonly result: LoadResult };
};

type Rows = { readonly from: number; readonly count: number; readonly bytes?: number };

const ROW_BYTES = 1000;
const ROWS_PER_REQUEST = 1000;
const SMALL_ROWS = 10_000;
const LONG = { timeoutMs: 600_000 };
/** A closed loop cannot overload the node, so a pause of the machine must not fail it. */
const CONFIG = { maxQueueDelayMs: 60_000 };

let node: ConsensusNode<Rows, void, StateReadTransaction>;
let calls = 0;
let onChecksum = (): void => undefined;

serveRpc<ScaleMethods>({
  async start({ directory, id, peers }) {
    const startedMs = performance.now();
    const stateMachine = new LmdbStateMachine<Rows, void>({
      directory: join(directory, 'state'),
      apply(transaction, { from, count, bytes = ROW_BYTES }) {
        for (let row = from; row < from + count; row += 1) {
          transaction
            .table('users')
            .put(row, { id: row, name: `user ${row}`, roles: ['member'], bio: 'x'.repeat(bytes - 50) });
        }
      },
    });
    const checksum = stateMachine.checksum.bind(stateMachine);
    stateMachine.checksum = () => checksum().finally(onChecksum);
    node = await startNode({ id, address: peers[id - 1] ?? '', peers, directory, stateMachine, config: CONFIG });
    await node.read(() => null, { consistency: 'stale' });
    return performance.now() - startedMs;
  },
  async lead() {
    await node.transferLeadership(node.nodeId);
    return null;
  },
  async fill({ bytes }) {
    for (let from = 0; from * ROW_BYTES < bytes; from += ROWS_PER_REQUEST) {
      await node.propose({ from, count: ROWS_PER_REQUEST }, LONG);
    }
    await node.shutdown();
    return null;
  },
  load({ isWrite, ...options }) {
    const nextId = (): number => (calls++ * 7919) % SMALL_ROWS;
    const write = () => node.propose({ from: nextId(), count: 1, bytes: 100 });
    const read = () => node.read((transaction) => transaction.table('users').get(nextId()));
    return runLoad(isWrite ? write : read, options);
  },
  async change() {
    const computed = new Promise<void>((resolve) => {
      onChecksum = resolve;
    });
    await node.propose({ from: 0, count: 1 }, LONG);
    await computed;
    // This write is durable only after the node has begun to save the checksum.
    await node.propose({ from: 1, count: 1 }, LONG);
    return null;
  },
});
