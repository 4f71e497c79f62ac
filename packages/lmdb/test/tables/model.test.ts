/** Random operations on a declared table, with SQLite as the oracle. `TEST_SEED` selects other seeds. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { reject, seededRandom } from 'zlayer-consensus/app';
import { startTestCluster } from '../../../testing/src/index.ts';
import { table, tableBuilder } from '../../src/index.ts';

type Value = string | number | boolean | null;
type Row = { t: string; n: number; ref?: string | null; at: number | null; on: boolean };
type Call = { method: string; name: keyof typeof ORDERS; given: Record<string, unknown>; changes: Partial<Row> };

const ORDERS = { rows: ['t', 'n'], single: ['t'], ref: ['t', 'ref'], at: ['on', 'at'] } as const;
const TEXTS = ['', 'a', 'a\0', 'a\0b', 'ab', 'é', '\uffff', '😀'];
const NUMBERS = [-1e300, -1, -Number.MIN_VALUE, 0, Number.MIN_VALUE, 0.5, 1, 1 + Number.EPSILON, Number.MAX_VALUE];
const DOMAINS: Record<string, Value[]> = {
  t: TEXTS,
  n: NUMBERS,
  ref: [...TEXTS, null, null],
  at: [...NUMBERS, null],
  on: [true, false],
};

const { command, define } = tableBuilder({
  rows: table<Row>().key('t', 'n').unique('ref', ['t', 'ref']).index('at', ['on', 'at']),
  single: table<Row>().key('t'),
});

function perform(target: ReturnType<typeof Object>, { method, given, changes }: Call): unknown {
  if (method === 'page') {
    const pages = [target.page(given)];
    while (pages.at(-1).next !== null) {
      pages.push(target.page({ ...given, cursor: pages.at(-1).next }));
    }
    return pages.map(({ items }) => items);
  }
  if (method === 'update') {
    return target.has(given) ? target.update(given, (row: Row) => void Object.assign(row, changes)) : undefined;
  }
  return method === 'range' ? target.range(given).toArray() : target[method](given);
}

const run = command({
  run(db, { calls, ending }: { calls: Call[]; ending: string }) {
    const targets = { rows: db.rows, single: db.single, ...db.rows.by };
    const results = calls.map((call) => {
      try {
        return perform(targets[call.name], call);
      } catch (error) {
        return Object(error).code ?? String(error);
      }
    });
    assert.notEqual(ending, 'throw');
    return ending === 'reject' ? reject({ code: 'UNDO', results }) : results;
  },
});

function askOracle(sql: DatabaseSync, { method, name, given, changes }: Call): unknown {
  const [from, key] = name === 'single' ? ['single', ['t']] : ['rows', ['t', 'n']];
  const bound = (value: unknown) => (typeof value === 'boolean' ? Number(value) : ((value ?? null) as string | null));
  const isScan = ['range', 'page', 'count'].includes(method);
  const { prefix = {}, from: lower, to: upper, reverse, limit = Infinity } = Object(given);
  const equal = isScan ? Object.entries(prefix) : ORDERS[name].map((field) => [field, given[field]]);
  const next = ORDERS[name][equal.length];
  const terms = [
    ...equal.map(([field, value]) => [`"${field}" IS ?`, value]),
    ...[
      [`"${next}" >= ?`, lower],
      [`"${next}" < ?`, upper],
    ].filter(([, value]) => value !== undefined),
  ];
  const where = `FROM ${from} WHERE ${[1, ...terms.map(([term]) => term)].join(' AND ')}`;
  const values = terms.map(([, value]) => bound(value));
  const order = [...ORDERS[name], ...key].map((field) => `"${field}" ${reverse ? 'DESC' : 'ASC'}`);
  const found = sql.prepare(`SELECT json ${where} ORDER BY ${order}`).all(...values);
  const rows = found.map(({ json }) => JSON.parse(String(json)));
  const write = (row: Record<string, unknown>, result: unknown): unknown => {
    const onConflict = `ON CONFLICT (${key}) DO UPDATE SET (n, ref, at, "on", json) = (?2, ?3, ?4, ?5, ?6)`;
    const insert = `INSERT INTO ${from} VALUES (?1, ?2, ?3, ?4, ?5, ?6) ${method === 'insert' ? '' : onConflict}`;
    try {
      sql.prepare(insert).run(...Object.keys(DOMAINS).map((field) => bound(row[field])), JSON.stringify(row));
      return result;
    } catch (error) {
      assert.match(String(error), /UNIQUE constraint/);
      return 'DUPLICATE_KEY';
    }
  };
  const answers: Record<string, () => unknown> = {
    get: () => rows[0],
    count: () => rows.length,
    range: () => rows.slice(0, limit),
    page: () =>
      Array.from({ length: Math.ceil(rows.length / limit) || 1 }, (_, at) => rows.slice(at * limit, (at + 1) * limit)),
    insert: () => write(given, given),
    update: () => rows[0] && write({ ...rows[0], ...changes }, { ...rows[0], ...changes }),
    delete: () => sql.prepare(`DELETE ${where}`).run(...values).changes === 1,
  };
  return answers[method]?.();
}

function randomCall(pick: <T>(from: readonly T[]) => T): Call {
  const valuesOf = (fields: readonly string[]) =>
    Object.fromEntries(fields.map((field) => [field, pick(DOMAINS[field] ?? [])]));
  const method = pick(['get', 'count', 'range', 'page', 'insert', 'insert', 'update', 'update', 'delete', 'delete']);
  const changes = valuesOf(pick([['ref'], ['at'], ['on', 'ref'], []]));
  if (method === 'get' && pick([true, false])) {
    return { method, name: 'ref', given: { t: pick(TEXTS), ref: pick(TEXTS) }, changes };
  }
  if (!['range', 'page', 'count'].includes(method)) {
    const given = valuesOf(['t', 'n', 'at', 'on', ...pick([['ref'], ['ref'], []])]);
    return { method, name: pick(['rows', 'rows', 'rows', 'single']), given, changes };
  }
  const name = pick(['rows', 'single', 'ref', 'at'] as const);
  const fixed = ORDERS[name].slice(0, pick([0, 1, 1, 2]));
  const bounds = (DOMAINS[ORDERS[name][fixed.length] ?? ''] ?? []).filter((value) => value !== null);
  if (typeof bounds[0] === 'number') {
    bounds.push(-Infinity, Infinity);
  }
  const given = {
    ...(fixed.length > 0 && { prefix: valuesOf(fixed) }),
    ...{ from: pick([undefined, pick(bounds)]), to: pick([undefined, pick(bounds)]), reverse: pick([true, false]) },
    ...(method !== 'count' && { limit: pick([1, 2, 5, 100]) }),
  };
  return { method, name, given, changes };
}

const first = Number(process.env['TEST_SEED'] ?? 1);
for (const seed of [first, first + 1]) {
  test(`order, ranges, pages, uniqueness and rollback are those of SQLite, with seed ${seed}`, async () => {
    const { random } = seededRandom({ logId: { term: 1, index: seed }, timeMs: 0, version: 1, nonce: seed });
    const pick = <T>(from: readonly T[]): T => from[Math.floor(random() * from.length)] as T;
    using sql = new DatabaseSync(':memory:');
    sql.exec(`CREATE TABLE rows (t, n, ref, at, "on", json, PRIMARY KEY (t, n), UNIQUE (t, ref));
      CREATE TABLE single (t PRIMARY KEY, n, ref, at, "on", json)`);
    await using cluster = await startTestCluster({ app: define({ commands: { run } }), nodes: 1, seed });
    const counts = { calls: 0, duplicates: 0, undone: 0 };
    for (let round = 1; round <= 60; round += 1) {
      const inputs = Array.from({ length: 4 }, () => ({
        calls: Array.from({ length: pick([1, 4, 20]) }, () => randomCall(pick)),
        ending: pick(['commit', 'commit', 'commit', 'reject', 'throw']),
      }));
      const { commands } = await cluster.leader();
      const outcomes = await cluster.run(Promise.all(inputs.map((input) => commands.run(input).catch(() => null))));
      for (const [at, { calls, ending }] of inputs.entries()) {
        const outcome = outcomes[at];
        assert.equal(outcome === null, ending === 'throw');
        const results = outcome?.ok ? outcome.value : (outcome?.error.results ?? []);
        sql.exec('BEGIN');
        for (const [position, result] of results.entries()) {
          const call = calls[position] ?? assert.fail();
          assert.deepEqual({ call, result }, { call, result: askOracle(sql, call) });
          counts.calls += 1;
          counts.duplicates += Number(result === 'DUPLICATE_KEY');
        }
        sql.exec(ending === 'commit' ? 'COMMIT' : 'ROLLBACK');
        counts.undone += Number(ending !== 'commit');
      }
      if (round % 25 === 0) {
        cluster.crash(1);
        await cluster.restart(1);
      }
    }
    assert.ok(counts.calls > 1000 && counts.duplicates > 20 && counts.undone > 20, JSON.stringify(counts));
  });
}
