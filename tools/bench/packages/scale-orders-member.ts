/** One of the three nodes of scale-orders.ts. */
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { startNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { serveRpc } from '../../shared/rpc.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';

/** What a node has used since the last call of `takeUsage`. */
export interface Usage {
  readonly pauseMaxMs: number;
  readonly residentMaxBytes: number;
}

export type OrdersMethods = {
  /** Resolves with true on the leader. */
  readonly start: {
    readonly params: { id: number; peers: readonly string[]; directory: string };
    readonly result: boolean;
  };
  readonly fill: { readonly params: { count: number }; readonly result: null };
  /** Builds a snapshot, and resolves with its size in bytes. */
  readonly snapshot: { readonly params: null; readonly result: number };
  /** Resolves with the heap that is in use after a garbage collection. */
  readonly liveBytes: { readonly params: null; readonly result: number };
  /** Each call changes one order in place. */
  readonly load: { readonly params: LoadOptions; readonly result: LoadResult };
  readonly takeUsage: { readonly params: null; readonly result: Usage };
};

const LONG = { timeoutMs: 60_000 };
const SAMPLE_INTERVAL_MS = 50;
const STATUSES = ['placed', 'paid', 'packed', 'shipped', 'delivered'];

/** Returns an order of about 900 B, which consists of 20 objects and arrays. */
function orderOf(id: number) {
  const createdAtMs = 1_790_000_000_000 + 1000 * id;
  const lineOf = (line: number) => ({
    sku: `SKU-${(id * 31 + line) % 50_000}`,
    title: `Water bottle, model ${(id + line) % 900}`,
    quantity: 1 + (line % 4),
    price: { cents: 99 + ((id * line) % 20_000), currency: 'EUR' },
  });
  return {
    status: 'placed',
    createdAtMs,
    customer: { id, name: `Customer ${id}`, email: `customer-${id}@example.com` },
    address: { street: `Station Street ${id % 200}`, city: 'Springfield', zip: `${10_000 + id}`, country: 'DE' },
    lines: [0, 1, 2, 3, 4, 5].map(lineOf),
    payment: { method: 'card', token: `token-${createdAtMs}`, isCaptured: false },
    history: [{ status: 'placed', atMs: createdAtMs }],
    tags: ['gift'],
  };
}

type Order = ReturnType<typeof orderOf>;

const { command, define } = appBuilder(() => ({ orders: new Map<number, Order>() }));
const place = command({ run: (state, order: Order) => void state.orders.set(order.customer.id, order) });
const advance = command({
  run(state, { id, status }: { id: number; status: string }, { timeMs }) {
    const order = state.orders.get(id);
    if (order !== undefined) {
      order.status = status;
      // The history is bounded, so that the state keeps its size.
      order.history = [...order.history.slice(-1), { status, atMs: timeMs }];
    }
  },
});

async function start(options: OrdersMethods['start']['params']) {
  const { id, peers } = options;
  const logger = { debug() {}, info() {}, warn() {}, error: (_: object, message: string) => console.error(message) };
  // The benchmark decides when snapshots run. Its closed loop cannot overload the node, so a pause must not fail it.
  const config = { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0, maxQueueDelayMs: LONG.timeoutMs };
  const app = define({ commands: { place, advance } });
  return await startNode({ ...options, address: peers[id - 1] ?? '', app, config, logger });
}

let node: Awaited<ReturnType<typeof start>>;
let orderCount = 0;
let callCount = 0;
let residentMaxBytes = 0;
const pauses = monitorEventLoopDelay({ resolution: 5 });

function sample(): void {
  residentMaxBytes = Math.max(residentMaxBytes, process.memoryUsage.rss());
}

serveRpc<OrdersMethods>({
  async start(options) {
    node = await start(options);
    pauses.enable();
    setInterval(sample, SAMPLE_INTERVAL_MS);
    return node.isLeader();
  },
  async fill({ count }) {
    const placeNext = (): Promise<unknown> => {
      orderCount += 1;
      return node.commands.place(orderOf(orderCount - 1), LONG);
    };
    await runLoad(placeNext, { inFlight: 64, length: { operations: count } });
    return null;
  },
  async snapshot() {
    return (await node.raft.trigger().snapshot())?.sizeBytes ?? 0;
  },
  async liveBytes() {
    globalThis.gc?.();
    return process.memoryUsage().heapUsed;
  },
  load(options) {
    const advanceNext = (): Promise<unknown> => {
      callCount += 1;
      // The prime spreads the calls over all orders.
      const id = (callCount * 7919) % orderCount;
      return node.commands.advance({ id, status: STATUSES[callCount % STATUSES.length] ?? '' }, LONG);
    };
    return runLoad(advanceNext, options);
  },
  async takeUsage() {
    sample();
    const usage = { pauseMaxMs: pauses.max / 1e6, residentMaxBytes };
    pauses.reset();
    residentMaxBytes = 0;
    return usage;
  },
});
