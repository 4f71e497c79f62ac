/** A node, a heavy client or a light client, for the case `neighbours` of the scenario `scale`. */
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '@libsql/client/http';
import { startNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { KeysClient, startCoordination } from 'zlayer-coordination';
import { openDatabase } from 'zlayer-sqlite';
import { serveRpc } from '../../shared/rpc.ts';
import { timeMs } from '../support/scenario.ts';

export type HeavyLoad = 'lists' | 'waiters' | 'watches' | 'SQL batches';

export interface Setup {
  readonly load: HeavyLoad;
  readonly directory: string;
  readonly address: string;
  readonly sqlAddress: string;
  /** Multiplies the default sizes. */
  readonly size: number;
}

export type NeighbourMethods = {
  readonly serve: { readonly params: Setup; readonly result: null };
  /** Resolves when the load has begun. It lasts until the process ends. */
  readonly heavy: { readonly params: Setup; readonly result: null };
  /** Makes a small read every 10 ms, and resolves with their latencies in ms. */
  readonly light: { readonly params: Setup & { readonly durationMs: number }; readonly result: readonly number[] };
};

interface Scene {
  serve(setup: Setup): Promise<unknown>;
  heavy(setup: Setup): Promise<unknown>;
  light(setup: Setup): () => Promise<unknown>;
}

const ONLY_ERRORS = { debug() {}, info() {}, warn() {}, error: (_fields: object, line: string) => console.error(line) };

const nodeOptions = ({ address, directory }: Setup) => ({
  id: 1,
  address,
  peers: [address],
  directory,
  logger: ONLY_ERRORS,
});
const clientOptions = ({ address }: Setup) => ({ endpoints: [address], timeoutMs: 60_000 });
const range = (count: number): number[] => Array.from({ length: Math.ceil(count) }, (_, position) => position);

/** A failure is an unhandled rejection, which ends the process and with it the benchmark. */
async function forever(work: () => Promise<unknown>): Promise<never> {
  for (;;) {
    await work();
  }
}

const KEYS: Omit<Scene, 'heavy'> = {
  serve: (setup) => startCoordination(nodeOptions(setup)),
  light(setup) {
    const keys = new KeysClient(clientOptions(setup));
    return () => keys.get('light');
  },
};

const SCENES: Readonly<Record<HeavyLoad, Scene>> = {
  lists: {
    ...KEYS,
    async heavy(setup) {
      const keys = new KeysClient(clientOptions(setup));
      for (const page of range(300 * setup.size)) {
        const success = range(100).map(
          (row) => ({ type: 'put', key: `devices/${page}-${row}`, value: 'online' }) as const,
        );
        await keys.txn({ compare: [], success, failure: [] });
      }
      for (const _ of range(5)) {
        void forever(() => keys.list('devices/'));
      }
    },
  },
  waiters: {
    ...KEYS,
    async heavy(setup) {
      const keys = new KeysClient(clientOptions(setup));
      for (const job of range(5000 * setup.size)) {
        void keys.lock('uploads', { permits: 2, ttlMs: 60_000 }, () => sleep(100));
        await (job % 50 === 0 ? sleep(50) : null);
      }
    },
  },
  watches: {
    async serve(setup) {
      const initialState = () => ({ rate: 1, prices: Int32Array.from(range(200_000 * setup.size)) });
      const node = await startNode({ ...nodeOptions(setup), initialState, apply: (shop) => ++shop.rate });
      node.onQuery(({ rate, prices }, region: number | null) =>
        region === null ? rate : rate * prices.reduce((sum, price) => sum + (price % 20 === region ? price : 0), 0),
      );
    },
    async heavy(setup) {
      const client = new ConsensusClient(clientOptions(setup));
      for (const watch of range(20).map((region) => client.watchQuery(region))) {
        void forever(() => watch.next());
      }
      void forever(() => Promise.all([client.propose(null), sleep(4)]));
    },
    light(setup) {
      const client = new ConsensusClient(clientOptions(setup));
      return () => client.query(null);
    },
  },
  'SQL batches': {
    serve: (setup) =>
      openDatabase({
        ...nodeOptions(setup),
        remote: { address: setup.sqlAddress, statementLimitMs: Number.POSITIVE_INFINITY },
      }),
    async heavy({ sqlAddress, size }) {
      const client = createClient({ url: `http://${sqlAddress}` });
      const query = `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${200_000 * size}) SELECT count(*) FROM n`;
      void forever(() =>
        client.batch(
          range(30).map(() => query),
          'read',
        ),
      );
    },
    light({ sqlAddress }) {
      const client = createClient({ url: `http://${sqlAddress}` });
      return () => client.execute('SELECT 1');
    },
  },
};

serveRpc<NeighbourMethods>({
  serve: (setup) => SCENES[setup.load].serve(setup).then(() => null),
  heavy: (setup) => SCENES[setup.load].heavy(setup).then(() => null),
  async light({ durationMs, ...setup }) {
    const read = SCENES[setup.load].light(setup);
    const latencies: number[] = [];
    await read();
    for (const endMs = performance.now() + durationMs; performance.now() < endMs; await sleep(10)) {
      latencies.push(await timeMs(read));
    }
    return latencies;
  },
});
