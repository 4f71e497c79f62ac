import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { OWN_PROGRAM, type Program } from '../../../packages/etcd/test/support/cluster.ts';
import { probeOne, probeThree } from '../../../packages/etcd/test/support/probes.ts';
import { etcdVersion } from '../../../packages/etcd/test/support/real-etcd.ts';
import { skipUnless } from '../../support/programs.ts';

const document = readFileSync(new URL('../../../docs/internals/coordination.md', import.meta.url), 'utf8');
const [table = ''] = /^\| Case \|.*(?:\n\|.*)+/m.exec(document) ?? [];
const [columns = [], , ...rows] = table.split('\n').map((line) => line.slice(2, -2).split(' | '));

/** The cases in which all servers agree, although one might expect a difference. */
const AGREED = {
  'Put with a value of 1.75 MiB': 'INVALID_ARGUMENT',
  'Put with a value of 2 MiB': 'RESOURCE_EXHAUSTED',
  'Txn with 129 operations': 'INVALID_ARGUMENT',
  'RangeStream with a sort': 'UNIMPLEMENTED',
  'RangeStream with a revision filter': 'UNIMPLEMENTED',
  'TTL granted for a lease of 1 s': '2 s',
  'LeaseGrant with the largest TTL': 'OUT_OF_RANGE',
  'watch messages for three past revisions': '1',
  'revision of 3 MiB on a watch with `fragment`': 'fragmented',
  'activating the NOSPACE alarm': 'OK',
  UserList: 'OK',
  'client URLs listed after a restart with new ones': 'new',
  MemberUpdate: 'OK',
  'no quorum: Range': 'UNAVAILABLE etcdserver: request timed out',
  'no quorum: serializable Range': 'OK',
  'no quorum: Txn of serializable Ranges': 'OK',
  '`prev_kv` on a watch from the compaction revision': 'absent',
  'JSON: lease ID as a number of 19 digits': 'exact',
  'JSON: unknown field': '200',
  'JSON: string for a boolean': '400',
  'JSON: Put with a value of 1.75 MiB': '400',
  '`/v3beta/kv/range`': '200',
  'Authenticate while authentication is disabled': 'FAILED_PRECONDITION etcdserver: authentication is not enabled',
  '`grpc.health.v1` Check': 'OK',
  'NOSPACE alarm: Put': 'RESOURCE_EXHAUSTED',
  'NOSPACE alarm: LeaseGrant': 'RESOURCE_EXHAUSTED',
  'NOSPACE alarm: DeleteRange': 'OK',
};

describe('the documented table of differences', { concurrency: true }, () => {
  test('matches zlayer-etcd', () => checkColumn('zlayer-etcd', OWN_PROGRAM));

  const column = `etcd ${etcdVersion}`;
  const skip = skipUnless(
    columns.includes(column),
    'an etcd version from the table, such as the Debian package etcd-server',
  );
  test(`matches ${column}`, { skip }, () => checkColumn(column, ['etcd']));
});

async function checkColumn(column: string, program: Program): Promise<void> {
  const [one, three] = await Promise.all([probeOne(program), probeThree(program)]);
  const seen = { ...one, ...three };
  const documented = rows.map((cells) => {
    const [name = '', cell = ''] = [cells[0], cells[columns.indexOf(column)]];
    // A cell that depends on a race lists both outcomes.
    return [name, cell.split(', or ').find((outcome) => outcome === seen[name]) ?? cell];
  });
  assert.deepEqual(seen, { ...AGREED, ...Object.fromEntries(documented) });
}
