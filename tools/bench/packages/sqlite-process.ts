/** A benchmark node. It runs the load that its parent sends, and responds with the operations per second. */
import { openDatabase, sql } from '../../../packages/sqlite/src/index.ts';
import { withStore } from '../../../packages/sqlite/test/backup/store-option.ts';

export interface Load {
  readonly kind: 'write' | 'read';
  readonly inFlight: number;
  readonly durationMs: number;
}

process.on('disconnect', () => process.exit());
const options = await withStore(JSON.parse(process.argv[2] ?? ''));
const ignore = (): void => undefined;
const database = await openDatabase({
  ...options,
  logger: { debug: ignore, info: ignore, warn: ignore, error: console.error },
  migrations: { '001': 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT, n INT); CREATE INDEX tn ON t (n)' },
});
if (options.id === 1 && (await database.node.metrics()).state !== 'leader') {
  await database.node.transferLeadership(1);
}

const TEXT = 'x'.repeat(180);
const actions = {
  write: (n: number) => database.run(sql`INSERT INTO t (v, n) VALUES (${TEXT + n}, ${(n * 7919) % 100_003})`),
  read: (n: number) => database.read((view) => view.get(sql`SELECT * FROM t WHERE id = ${1 + (n % 1000)}`)),
};
let count = 0;
process.on('message', async ({ kind, inFlight, durationMs }: Load) => {
  const [startMs, before] = [performance.now(), count];
  const work = async (): Promise<void> => {
    while (performance.now() - startMs < durationMs) {
      count += 1;
      await actions[kind](count);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, work));
  process.send?.((1000 * (count - before)) / (performance.now() - startMs));
});
process.send?.('open');
