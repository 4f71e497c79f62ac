/** Runs random migrations on plain SQLite, with foreign keys on and off, and with the key guard. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { Connection } from '../../src/sql/connection.ts';
import { runScript } from '../../src/sql/script.ts';

const SCRIPT_COUNT = 3000;
const ACTIONS = [
  '',
  'ON DELETE CASCADE',
  'ON DELETE SET NULL',
  'ON DELETE CASCADE ON UPDATE CASCADE',
  'DEFERRABLE INITIALLY DEFERRED',
];
const REBUILD = `PRAGMA foreign_keys = OFF; CREATE TABLE new (id INTEGER PRIMARY KEY, name TEXT, note TEXT);
  INSERT INTO new SELECT * FROM parent; DROP TABLE parent; ALTER TABLE new RENAME TO parent; PRAGMA foreign_keys = ON`;
/** Each `?` stands for a random key. */
const STEPS = [
  'DELETE FROM parent WHERE id = ?',
  "INSERT INTO parent (name) VALUES ('new')",
  "INSERT OR IGNORE INTO parent (id, name) VALUES (?, 'again')",
  "REPLACE INTO parent (id, name) VALUES (?, 'replaced')",
  "UPDATE parent SET name = 'renamed' WHERE id = ?",
  'UPDATE child SET parent = 1 WHERE parent = ?',
  'DELETE FROM child WHERE parent NOT IN (SELECT id FROM parent)',
  'UPDATE parent SET id = id + 10; UPDATE child SET parent = parent + 10 WHERE parent < 10',
  'ALTER TABLE parent RENAME COLUMN note TO remark; ALTER TABLE parent RENAME COLUMN remark TO note',
  REBUILD,
];
const ROWS = `SELECT json_array((SELECT json_group_array(json_array(id, name)) FROM parent),
  (SELECT json_group_array(json_array(name, parent)) FROM child)) AS rows`;

/** Returns the rows after the script, or null if it fails or leaves orphans. */
function rowsAfter(action: string, script: string, mode: 'on' | 'off' | 'guarded'): unknown {
  const database = new DatabaseSync(':memory:', { enableForeignKeyConstraints: mode === 'on' });
  const connection = Connection.of(database);
  database.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT, note TEXT);
    CREATE TABLE child (name TEXT, parent INTEGER REFERENCES parent ${action});
    INSERT INTO parent (id, name) VALUES (1, 'a'), (2, 'b'), (3, 'c');
    INSERT INTO child VALUES ('x', 1), ('y', 2), ('z', 3)`);
  try {
    if (mode === 'guarded') {
      connection.counters.enableReset();
      database.exec('BEGIN');
      connection.acquire({ allowsSavepoints: true });
      runScript(connection, [script], { foreignKeys: 'disabled', isStandalone: false });
    } else {
      database.exec(mode === 'on' ? script : `BEGIN; ${script}; COMMIT`);
    }
    const hasOrphans = database.prepare('PRAGMA foreign_key_check').get() !== undefined;
    return hasOrphans ? null : database.prepare(ROWS).get()?.['rows'];
  } catch {
    return null;
  } finally {
    connection.close();
  }
}

test('a script with the same rows under both settings is refused only for REPLACE after PRAGMA foreign_keys = ON', () => {
  let seed = 15;
  const random = (count: number): number => {
    seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0;
    return (seed >>> 12) % count;
  };
  const pick = (all: readonly string[]): string => all[random(all.length)] ?? '';
  const step = (): string => pick(STEPS).replace('?', () => String(1 + random(4)));
  let guardedCount = 0;
  for (let index = 0; index < SCRIPT_COUNT; index += 1) {
    const action = pick(ACTIONS);
    const script = Array.from({ length: 2 + random(3) }, step).join('; ');
    const off = rowsAfter(action, script, 'off');
    const guarded = rowsAfter(action, script, 'guarded');
    if (guarded !== off) {
      const name = `${action}: ${script}`;
      const isDocumented = action.includes('ON DELETE') && /foreign_keys = ON.*REPLACE/s.test(script);
      assert.equal(guarded, null, name);
      assert.ok(isDocumented || rowsAfter(action, script, 'on') !== off, name);
      guardedCount += 1;
    }
  }
  assert.ok(guardedCount > 0);
});
