import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { Connection } from '../../src/sql/connection.ts';
import { toSql } from '../../src/sql/sql.ts';
import { SqlClock } from '../../src/sql/sql-clock.ts';
import { connect, type UserCode } from '../../src/sql/user-code.ts';

const NOW = '2001-02-03 04:05:06.789';
const NOW_MS = Date.parse(`${NOW}Z`);
const HOUR_MS = 3_600_000;

function open(t: TestContext, clock: SqlClock, code: UserCode = {}) {
  const connection = Connection.of(connect(':memory:', { ...code, clock }));
  t.after(() => connection.close());
  const value = (text: string): unknown => Object(connection.get(toSql(`SELECT ${text}`, [], false), true))[0];
  return { connection, value };
}

/** A node whose clock is an hour ahead. Time passes only if the test says so. */
async function openWrong(t: TestContext, code?: UserCode) {
  const time = { nowMs: 0, errorMs: HOUR_MS };
  const clock = new SqlClock({ nowMs: () => time.nowMs, wallMs: () => NOW_MS + time.nowMs + time.errorMs });
  const compare = (): Promise<void> => clock.compare(async () => -time.errorMs);
  await compare();
  return { time, clock, compare, ...open(t, clock, code) };
}

test("the replacements give SQLite's results for the cluster's time", async (t) => {
  const { value } = await openWrong(t);
  const plain = new DatabaseSync(':memory:');
  t.after(() => plain.close());
  const expected = (text: string): unknown => plain.prepare(`SELECT ${text} AS value`).get()?.['value'];
  for (const call of ['date(', 'time(', 'datetime(', 'julianday(', 'unixepoch(', "strftime('%s %f', "]) {
    for (const rest of ['', ", '+1 day'", ", 'subsec'", ", 'localtime'", ", 'unixepoch'", ', NULL', ", 'x'"]) {
      for (const now of ["'now'", "'NOW'", "CAST('now' AS BLOB)"]) {
        assert.equal(value(`${call}${now}${rest})`), expected(`${call}'${NOW}Z'${rest})`), `${call}${now}${rest})`);
      }
      for (const other of ["'2020-02-29'", '1700000000', '2451545.5', 'NULL', "'nowhere'"]) {
        assert.equal(value(`${call}${other}${rest})`), expected(`${call}${other}${rest})`));
      }
    }
  }
  assert.deepEqual(
    ['CURRENT_DATE', 'CURRENT_TIME', 'CURRENT_TIMESTAMP', 'datetime()', "strftime('%Y')", "datetime('subsec')"].map(
      value,
    ),
    ['2001-02-03', '04:05:06', '2001-02-03 04:05:06', '2001-02-03 04:05:06', '2001', NOW],
  );
  assert.equal(value(`timediff('now', '${NOW}')`), '+0000-00-00 00:00:00.000');
});

test("defaults, triggers, views and scripts use the cluster's time", async (t) => {
  const { connection, value } = await openWrong(t);
  connection.exec(`CREATE TABLE event (at DEFAULT CURRENT_DATE);
    CREATE VIEW today AS SELECT date() AS at;
    CREATE TRIGGER copy AFTER INSERT ON event BEGIN INSERT INTO event VALUES (date('now')); END;
    INSERT INTO event DEFAULT VALUES; INSERT INTO event SELECT at FROM today`);
  assert.equal(value("count(*) || ' ' || group_concat(DISTINCT at) FROM event"), '4 2001-02-03');
});

test('a jump refuses only the time, until the next reading', async (t) => {
  const { time, clock, compare, value } = await openWrong(t);
  time.errorMs = 2 * HOUR_MS;
  assert.throws(() => value('date()'), { code: 'BUSY', limit: 'clock' });
  assert.deepEqual([clock.isKnown, value("date('2020-02-28', '+1 day')")], [false, '2020-02-29']);
  await clock.compare(async () => null);
  assert.equal(clock.isKnown, false);
  await compare();
  assert.equal(value("datetime('subsec')"), NOW);
});

test('a corrected clock and the only voter need no new reading', async (t) => {
  const { time, clock, value } = await openWrong(t);
  time.errorMs = 0;
  assert.equal(value("datetime('subsec')"), NOW);
  await clock.compare(async () => 'none');
  time.errorMs = HOUR_MS;
  assert.equal(value('time()'), '05:05:06');
});

test('a reading during which the clock has jumped is discarded', async (t) => {
  const { time, clock } = await openWrong(t);
  await clock.compare(async () => {
    time.errorMs = 2 * HOUR_MS;
    return -HOUR_MS;
  });
  assert.equal(clock.time(), 'unknown');
});

test('a pause between reading the two clocks is no jump', async () => {
  const time = { nowMs: 0, pauseMs: 0 };
  const wallMs = (): number => {
    time.nowMs += time.pauseMs;
    time.pauseMs = 0;
    return NOW_MS + time.nowMs;
  };
  const clock = new SqlClock({ nowMs: () => time.nowMs, wallMs });
  await clock.compare(async () => 0);
  time.pauseMs = 5000;
  assert.equal(clock.time(), NOW_MS + 5000);
});

test('a new column can have a CHECK with CURRENT_TIMESTAMP', async (t) => {
  const { connection } = await openWrong(t);
  connection.exec(`CREATE TABLE event (at); INSERT INTO event VALUES ('2000');
    ALTER TABLE event ADD COLUMN note CHECK (at <= CURRENT_TIMESTAMP)`);
  assert.throws(() => connection.exec("INSERT INTO event (at) VALUES ('2002')"), /CHECK constraint failed/);
});

test('an iterator keeps its time while other statements run', async (t) => {
  const { connection, time, value } = await openWrong(t);
  const query = toSql("SELECT time(column1) FROM (VALUES ('now'), ('now'), ('now'))", [], false);
  const seen: unknown[] = [];
  for (const row of connection.iterate(query, true)) {
    time.nowMs += 1000;
    seen.push(row, value('time()'));
  }
  assert.deepEqual(seen, [['04:05:06'], '04:05:07', ['04:05:06'], '04:05:08', ['04:05:06'], '04:05:09']);
});

test('a clock that turns out wrong while an iterator is open affects cached statements too', async (t) => {
  const clock = new SqlClock();
  const { connection, value } = open(t, clock);
  const rows = connection.iterate(toSql('VALUES (1), (2)', [], false), true);
  rows.next();
  const calls = ['date()', "date('now', '+0 days')", 'CURRENT_DATE'];
  assert.ok(!calls.map(value).includes('2001-02-03'));
  await clock.compare(async () => NOW_MS - Date.now());
  assert.deepEqual(calls.map(value), ['2001-02-03', '2001-02-03', '2001-02-03']);
  assert.deepEqual([...rows], [[2]]);
});

test('a right clock leaves the functions of SQLite in place', async (t) => {
  const clock = new SqlClock();
  await clock.compare(async () => 500);
  const { value } = open(t, clock);
  assert.equal(value("min(builtin) FROM pragma_function_list WHERE name = 'date'"), 1);
});

test("the application's own date function stays", async (t) => {
  const { value } = await openWrong(t, { functions: { DATE: () => 'own' } });
  assert.equal(value('date()'), 'own');
});

test('as in SQLite, an index, a CHECK and a generated column cannot use the time', async (t) => {
  const schema = `CREATE TABLE plain (a); INSERT INTO plain VALUES (1);
    CREATE TABLE indexed (a, b DEFAULT (date('now'))); CREATE INDEX day ON indexed (date(a));
    CREATE TABLE checked (a CHECK (a < datetime('now')));
    CREATE TABLE generated (a, b AS (time(a, 'localtime')) STORED)`;
  const { connection } = await openWrong(t);
  const plain = new DatabaseSync(':memory:');
  t.after(() => plain.close());
  connection.exec(schema);
  plain.exec(schema);
  for (const text of [
    "CREATE INDEX wrong ON plain (date('now'))",
    'CREATE INDEX wrong ON plain (a) WHERE a < CURRENT_DATE',
    "INSERT INTO indexed VALUES ('now', 1)",
    "INSERT INTO indexed (a) VALUES ('now')",
    "INSERT INTO checked VALUES ('2000')",
    "INSERT INTO generated VALUES ('2000-01-01')",
  ]) {
    assert.throws(() => plain.exec(text), /non-deterministic/, text);
    assert.throws(() => connection.exec(text), { code: 'SQLITE_ERROR', message: /non-deterministic/ }, text);
  }
  connection.exec(`INSERT INTO indexed (a) VALUES (date()), (date('now', '+1 day')), ('2000-01-01');
    INSERT INTO indexed (a) SELECT date(column1) FROM (VALUES ('now'), ('now'), ('now'));
    UPDATE indexed SET a = date('now', '+1 day') WHERE date(a) <= date('now');
    CREATE TRIGGER copy AFTER INSERT ON plain BEGIN INSERT INTO indexed (a) VALUES (date()); END;
    INSERT INTO plain VALUES (2), (3), (4)`);
});
