/** `TENANT_ROUNDS=200 npm test -- packages/sqlite/test/tenant/concurrent.slow.test.ts` runs longer. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { ConsensusError } from 'zlayer-consensus';
import { sql } from '../../src/index.ts';
import { decodeEnvelope } from '../../src/replica/envelope.ts';
import { TransactionQueue } from '../../src/replica/transaction-queue.ts';
import { CONFIG, Shops } from './support.ts';

const ROUNDS = Number(process.env['TENANT_ROUNDS'] ?? 4);
const [HOSTS, TENANTS, CALLERS] = [[1, 2, 3], ['a', 'b'], 3];
const OWN_ERROR = new Error('rolled back');

test('concurrent async transactions of several tenants are serial, on all hosts and while one stops', async (t) => {
  const shops = await Shops.start(HOSTS.length, { config: { ...CONFIG, heartbeatIntervalMs: 100 } });
  t.after(() => shops.close());
  /** The text that each acknowledged transaction has stored, by tenant and the ID that it has computed. */
  const acknowledged = new Map<string, string>();
  const notApplied = new Set<string>();
  const call = async (hostId: number, tenant: string, caller: number): Promise<void> => {
    const database = await shops.open(hostId, tenant);
    for (let round = 0; round < ROUNDS && !shops.host(hostId).signal.aborted; round += 1) {
      const text = `${tenant} ${hostId} ${caller} ${round}`;
      try {
        const id = await database.transactionAsync(async (transaction) => {
          const next = 1 + Number(transaction.get(sql`SELECT count(*) AS count FROM item`)?.['count']);
          await (round % 2 === 0 ? setImmediate() : undefined);
          transaction.run(sql`INSERT INTO item VALUES (${next}, ${text})`);
          return (caller + round) % 5 === 0 ? Promise.reject(OWN_ERROR) : next;
        });
        assert.equal(acknowledged.get(`${tenant} ${id}`), undefined);
        acknowledged.set(`${tenant} ${id}`, text);
      } catch (error) {
        assert.ok(error === OWN_ERROR || ConsensusError.is(error), String(error));
        notApplied.add(Object(error).code === 'INDETERMINATE' ? '' : text);
      }
      if (hostId === 1 && round === ROUNDS >> 1) {
        await shops.host(3).shutdown();
      }
    }
  };
  await Promise.all(HOSTS.flatMap((hostId) => TENANTS.map((tenant) => shops.open(hostId, tenant))));
  await Promise.all(
    HOSTS.flatMap((hostId) =>
      TENANTS.flatMap((tenant) => Array.from({ length: CALLERS }, (_, caller) => call(hostId, tenant, caller))),
    ),
  );
  await shops.start(3);
  for (const hostId of HOSTS) {
    const stored = new Map<string, string>();
    for (const tenant of TENANTS) {
      const database = await shops.open(hostId, tenant);
      for (const { id, text } of await database.read((view) => view.all(sql`SELECT * FROM item`))) {
        stored.set(`${tenant} ${id}`, String(text));
      }
    }
    assert.deepEqual(
      [...acknowledged].filter(([key, text]) => stored.get(key) !== text),
      [],
    );
    assert.deepEqual(
      [...stored.values()].filter((text) => notApplied.has(text)),
      [],
    );
  }
  assert.ok(acknowledged.size > TENANTS.length * CALLERS * ROUNDS);
  t.diagnostic(`${acknowledged.size} acknowledged, ${notApplied.size} not applied`);
});

test('a tenant asks for no handover of the lease, because its host stops without withdrawing', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const database = await shops.open(1, 'a');
  const apply = t.mock.method(TransactionQueue.prototype, 'applyInSteps');
  await database.transactionAsync(async (transaction) => transaction.run(sql`INSERT INTO item VALUES (1, 'a')`));
  const flags = apply.mock.calls.map((call) => decodeEnvelope(call.arguments[0]).wantsLease);
  assert.deepEqual(new Set(flags), new Set([false]));
});
