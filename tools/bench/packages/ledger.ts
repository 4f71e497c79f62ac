/** The transfer of `examples/ledger` with an idempotency key, beside PostgreSQL and hashicorp/raft with the same rows. */
import { FIRST_CENTS, type LedgerSize, MAX_KEYS, SMALL_LEDGER } from '../peers/ledger.ts';
import { startPostgresql } from '../peers/postgresql.ts';
import { findPeers, HASHICORP, hashicorpLedger } from '../peers/systems.ts';
import { makeScratch } from '../support/disk.ts';
import { type Figure, loadFigure } from '../support/figure.ts';
import type { LoadOptions, LoadResult } from '../support/load.ts';
import {
  chosenCases,
  chosenLevels,
  compareLoads,
  type LoadRunner,
  type Scenario,
  type ScenarioSettings,
} from '../support/scenario.ts';
import type { LedgerWork } from './ledger-process.ts';
import { type Checkout, chosenCheckouts, startStoreCluster } from './store-cluster.ts';

interface Side {
  readonly name: string;
  readonly run: LoadRunner;
}

type Pgbench = (connections: number, seconds: number) => Promise<LoadResult>;

/** The large state has 100,000 accounts, as many rows in their index, and 800,000 entries. */
const CASES = [
  { name: 'small', ...SMALL_LEDGER },
  { name: 'large', accounts: 100_000, entries: 8 },
] as const;

/** The level of 256 runs first, because it warms up the processes faster. */
const LEVELS = [256, 1];
const CONNECTIONS = [16, 64, 256];
const ACCOUNTS_PER_FILL = 100;

/** V8 optimizes per-batch code only after many batches. */
const LONE_WARM_UP: LoadOptions = { inFlight: 1, length: { durationMs: 8000 } };

/** hashicorp/raft gets this share of a round's time, so that its state does not outgrow the others. */
const HASHICORP_TIME_SHARE = 1 / 4;

/** The accounts are locked in one order, which avoids deadlocks. No key is ever evicted, which favours PostgreSQL. */
function postgresqlSchema({ accounts, entries }: LedgerSize): string {
  return `
    CREATE TABLE accounts (id text PRIMARY KEY, email text UNIQUE, cents bigint, entry_count int);
    CREATE TABLE entries (
      account text, number int, at timestamptz, cents bigint, balance bigint, reference text, PRIMARY KEY (account, number));
    CREATE TABLE keys (key uuid PRIMARY KEY, outcome bigint);
    CREATE FUNCTION post(who text, amount bigint, reference text) RETURNS bigint LANGUAGE plpgsql AS $$
    DECLARE balance bigint; number int;
    BEGIN
      UPDATE accounts SET cents = cents + amount, entry_count = entry_count + 1 WHERE id = who
        RETURNING cents, entry_count INTO balance, number;
      IF NOT FOUND THEN RAISE 'no account'; END IF;
      INSERT INTO entries VALUES (who, number, now(), amount, balance, reference);
      RETURN balance;
    END $$;
    CREATE FUNCTION transfer(payer text, payee text, amount bigint, reference text, new_key uuid)
    RETURNS bigint LANGUAGE plpgsql AS $$
    DECLARE balance bigint;
    BEGIN
      IF payee < payer THEN PERFORM post(payee, amount, reference); END IF;
      balance := post(payer, -amount, reference);
      IF payee >= payer THEN PERFORM post(payee, amount, reference); END IF;
      IF balance < 0 THEN RAISE 'insufficient funds'; END IF;
      INSERT INTO keys VALUES (new_key, balance);
      RETURN balance;
    END $$;
    INSERT INTO accounts SELECT 'account-' || n, 'account-' || n || '@example.com', ${FIRST_CENTS}, ${entries}
      FROM generate_series(0, ${accounts - 1}) n;
    INSERT INTO entries SELECT id, n, now(), 0, ${FIRST_CENTS}, 'opening' FROM accounts, generate_series(1, ${entries}) n
      ORDER BY id, n;
    INSERT INTO keys SELECT gen_random_uuid(), 0 FROM generate_series(1, ${MAX_KEYS})`;
}

async function openPostgresql(cleanup: AsyncDisposableStack, size: LedgerSize): Promise<Pgbench> {
  const { pool, pgbench } = cleanup.use(await startPostgresql(1));
  await pool.query(postgresqlSchema(size));
  await pool.query('VACUUM ANALYZE');
  const script = [
    `\\set a random(0, ${size.accounts - 1})`,
    `\\set b (:a + random(1, ${size.accounts - 1})) % ${size.accounts}`,
    `SELECT transfer('account-' || :a::int, 'account-' || :b::int, 5, 'rent', gen_random_uuid());`,
  ].join('\n');
  return (connections, seconds) => pgbench(script, connections, seconds);
}

async function openOurs(cleanup: AsyncDisposableStack, size: LedgerSize, checkout: Checkout): Promise<Side> {
  const cluster = cleanup.use(await startStoreCluster<LedgerWork>('ledger-process.ts', checkout));
  const fills = { inFlight: 8, length: { operations: size.accounts / ACCOUNTS_PER_FILL } };
  await cluster.load('node', { ...size, fillCount: ACCOUNTS_PER_FILL }, fills);
  return { name: cluster.name, run: (load) => cluster.load('node', size, load) };
}

async function openHashicorp(cleanup: AsyncDisposableStack, size: LedgerSize): Promise<Side> {
  const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
  const { name, open } = hashicorpLedger(size);
  const cluster = cleanup.adopt(await open(directory), (opened) => opened.kill());
  const run: LoadRunner = ({ inFlight, length }) => {
    const shorter = 'durationMs' in length ? { durationMs: length.durationMs * HASHICORP_TIME_SHARE } : length;
    return cluster.load(cluster.leader, 'propose', { bytes: 0, keys: 1, load: { inFlight, length: shorter } });
  };
  return { name, run };
}

/** Yields a trial of each number of connections, and returns the fastest. */
async function* findBestConnections(
  { isQuick }: ScenarioSettings,
  name: string,
  pgbench: Pgbench,
): AsyncGenerator<Figure, number> {
  let best = { connections: 0, rate: -1 };
  for (const connections of CONNECTIONS) {
    const trial = await pgbench(connections, isQuick ? 1 : 3);
    yield loadFigure(`${name}, trial: PostgreSQL, ${connections} connected`, [trial]);
    const rate = trial.operations / trial.seconds;
    best = rate > best.rate ? { connections, rate } : best;
  }
  return best.connections;
}

async function* measureState(
  settings: ScenarioSettings,
  { name, accounts, entries }: (typeof CASES)[number],
  hasGo: boolean,
): AsyncGenerator<Figure, void> {
  const { isQuick } = settings;
  const size = { accounts: isQuick ? SMALL_LEDGER.accounts : accounts, entries };
  await using cleanup = new AsyncDisposableStack();
  const ours: Side[] = [];
  for (const checkout of chosenCheckouts(settings)) {
    ours.push(await openOurs(cleanup, size, checkout));
  }
  const pgbench = await openPostgresql(cleanup, size);
  const others = hasGo ? [await openHashicorp(cleanup, size)] : [];
  for (const { run } of [...ours, ...others]) {
    await run({ inFlight: 256, length: { operations: isQuick ? 256 : MAX_KEYS } });
  }
  for (const inFlight of chosenLevels(settings, LEVELS)) {
    const isLone = inFlight === 1;
    const usualSeconds = isLone ? 2 : 5;
    const seconds = settings.seconds ?? (isQuick ? 0.2 : usualSeconds);
    const connections = isLone ? 1 : yield* findBestConnections(settings, name, pgbench);
    for (const { run } of isLone && !isQuick ? ours : []) {
      await run(LONE_WARM_UP);
    }
    const postgresql = { name: `PostgreSQL, ${connections} connected`, run: () => pgbench(connections, seconds) };
    yield* await compareLoads({ ...settings, seconds }, { name, inFlight }, [...ours, postgresql, ...others]);
  }
}

export const ledger: Scenario = {
  name: 'ledger',
  title: "the guide's transfer with a key, beside PostgreSQL and hashicorp/raft; CPU time of servers and callers",
  async *measure(settings) {
    const hasGo = findPeers().includes(HASHICORP);
    for (const each of chosenCases(settings, CASES)) {
      yield* measureState(settings, each, hasGo);
    }
  },
};
