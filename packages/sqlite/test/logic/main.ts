/**
 * Runs https://sqlite.org/sqllogictest files on three nodes: `npm run logic -w zlayer-sqlite -- /PATH/*.test`.
 * Statements run on the leader and queries on a follower. The files were recorded with a much older SQLite, so a result
 * that differs from the file is compared with that of plain SQLite.
 */

import { hash } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setImmediate } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { program } from 'commander';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { type Database, openDatabase, type SqlValue, type View } from '../../src/index.ts';
import { Connection } from '../../src/sql/connection.ts';
import { IN_THIS_THREAD, SILENT } from '../support/databases.ts';

const LONG_TIMEOUT = { timeoutMs: 600_000 };
const tally = { files: 0, sameFiles: 0, statements: 0, queries: 0, asPlainSqlite: 0, wrong: 0 };

function* recordsOf(path: string): Generator<readonly string[]> {
  for (const block of readFileSync(path, 'utf8').split(/(?:\r?\n){2,}/)) {
    const lines = block.split(/\r?\n/);
    if (!lines.some((line) => /^(skipif sqlite|onlyif (?!sqlite))/.test(line))) {
      yield lines.filter((line) => !/^(#|skipif|onlyif|$)/.test(line));
    }
  }
}

function print(value: SqlValue, type: string | undefined): string {
  if (value === null) {
    return 'NULL';
  }
  if (type === 'I') {
    return `${typeof value === 'bigint' ? value : Math.trunc(Number.parseFloat(`${value}`)) || 0}`;
  }
  return type === 'R' ? Number(value).toFixed(3) : `${value}`.replace(/[^ -~]/g, '@') || '(empty)';
}

function runQuery(view: Pick<View, 'execute'>, head: string, text: string): readonly string[] {
  const [, types = '', order] = head.split(' ');
  try {
    const { rows } = view.execute({ text, values: [], readsBigInts: true });
    const lines = rows.map((row) => row.map((value, index) => print(value, types[index])).join('\n'));
    const values = (order === 'rowsort' ? lines.sort() : lines).flatMap((line) => line.split('\n'));
    return order === 'valuesort' ? values.sort() : values;
  } catch (error) {
    return [`${error}`];
  }
}

function checkQuery(follower: Database, plain: Connection, [head = '', ...lines]: readonly string[]): void {
  const [text = '', expected = ''] = lines.join('\n').split(/\n----\n?/);
  const values = runQuery(follower, head, text);
  const printed = values.join('\n');
  tally.queries += 1;
  if (expected === printed || expected === `${values.length} values hashing to ${hash('md5', `${printed}\n`)}`) {
    return;
  }
  recordDifference(isDeepStrictEqual(values, runQuery(plain, head, text)), text);
}

function recordDifference(isAsPlainSqlite: boolean, text: string): void {
  tally[isAsPlainSqlite ? 'asPlainSqlite' : 'wrong'] += 1;
  if (!isAsPlainSqlite) {
    console.log(`WRONG: ${text}`);
  }
}

async function runFile(path: string, leader: Database, follower: Database): Promise<void> {
  const plain = Connection.of(new DatabaseSync(':memory:'));
  const outcomeOf = (run: () => unknown): Promise<string> =>
    Promise.resolve()
      .then(run)
      .then(
        () => 'statement ok',
        () => 'statement error',
      );
  for (const [head = '', ...lines] of recordsOf(path)) {
    if (head === 'halt') {
      break;
    }
    if (head.startsWith('statement')) {
      const text = lines.join('\n');
      const outcome = await outcomeOf(() => leader.transaction((transaction) => transaction.exec(text), LONG_TIMEOUT));
      const plainOutcome = await outcomeOf(() => plain.database.exec(text));
      tally.statements += 1;
      if (outcome !== head.trim()) {
        recordDifference(outcome === plainOutcome, text);
      }
    } else if (head.startsWith('query')) {
      await (follower.position < leader.position ? follower.read(() => undefined, LONG_TIMEOUT) : setImmediate());
      checkQuery(follower, plain, [head, ...lines]);
    }
  }
  plain.database.close();
}

program.description('Runs sqllogictest files on three nodes.').argument('<file...>', 'the test files').parse();
for (const path of program.args) {
  const root = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-logic-'));
  const peers = await freeAddresses(3);
  const open = (id: number): Promise<Database> =>
    openDatabase({
      id,
      peers,
      address: peers[id - 1] ?? '',
      directory: join(root, `${id}`),
      logger: SILENT,
      ...IN_THIS_THREAD,
    });
  const databases = await Promise.all([open(1), open(2), open(3)]);
  await databases[0].node.transferLeadership(1);
  await runFile(path, databases[0], databases[1]);
  await Promise.all(databases.map((database) => database.read(() => undefined, LONG_TIMEOUT)));
  await Promise.all(databases.map((database) => database.close()));
  tally.files += 1;
  tally.sameFiles += Number(
    new Set([1, 2, 3].map((id) => hash('md5', readFileSync(join(root, `${id}/db`))))).size === 1,
  );
  rmSync(root, { recursive: true });
  console.log(path, JSON.stringify(tally));
}
process.exitCode = tally.wrong === 0 && tally.sameFiles === tally.files ? 0 : 1;
