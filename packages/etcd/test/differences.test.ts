import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { OWN_PROGRAM, type Program } from './support/cluster.ts';
import { probeOne, probeThree } from './support/probes.ts';
import { etcdVersion } from './support/real-etcd.ts';

const document = readFileSync(new URL('../../../docs/ETCD.md', import.meta.url), 'utf8');
const [table = ''] = /^\| asked \|.*?(?=\n\n)/ms.exec(document) ?? [];
const [columns = [], , ...rows] = table.split('\n').map((line) => line.slice(2, -2).split(' | '));

describe('the table of differences tells the truth', { concurrency: true }, () => {
  test('about this package', () => checkColumn('here', OWN_PROGRAM));

  const column = `etcd ${etcdVersion}`;
  const skip = !columns.includes(column) && 'needs an etcd of that table, such as Debian package etcd-server';
  test(`about ${column}`, { skip }, () => checkColumn(column, ['etcd']));
});

async function checkColumn(column: string, program: Program): Promise<void> {
  const [one, three] = await Promise.all([probeOne(program), probeThree(program)]);
  const seen = { ...one, ...three };
  const told = rows.map((cells) => {
    const [asked = '', cell = ''] = [cells[0], cells[columns.indexOf(column)]];
    // What depends on which of two things comes first has both outcomes in its cell.
    return [asked, cell.split(', or ').find((outcome) => outcome === seen[asked]) ?? cell];
  });
  assert.deepEqual(seen, Object.fromEntries(told));
}
