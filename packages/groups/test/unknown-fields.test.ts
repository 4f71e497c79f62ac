/** A newer host may add fields to its reports and responses, but not to its requests. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOST_REPORT } from '../src/status/host-report.ts';
import { MOVE } from '../src/upkeep/maintenance.ts';
import { REPLICA_POSITIONS } from '../src/upkeep/repair.ts';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

const LIMIT = { timeoutMs: 5000 };

test('a host ignores unknown fields of a report', async (t) => {
  const hosts = await TestHosts.start({ kinds: { list } });
  const { encode } = HOST_REPORT.response;
  t.mock.method(HOST_REPORT.response, 'encode', (report) =>
    encode({ ...report, a: 1, load: { ...report.load, b: 2 } }),
  );
  const report = await hosts.run(hosts.host(1).parts.replicas.network.callHost(2, HOST_REPORT, null, LIMIT));
  assert.deepEqual([report.hasCatalogue, 'a' in report, 'b' in report.load], [true, false, false]);
});

test('a host rejects unknown fields of a request to itself or to a replica', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const { replicas, router, catalogue } = hosts.host(1).parts;
  const record = catalogue.find({ kind: 'list', key: 'a' });
  const id = { group: record.id, generation: record.id, nameHash: 1, added: true };
  await assert.rejects(
    hosts.run(replicas.network.callHost(2, REPLICA_POSITIONS, [id], LIMIT)),
    /unknown field "added"/,
  );
  const move = { index: 1, before: [], after: [], added: true };
  await assert.rejects(
    hosts.run(router.maintain(record, MOVE, move, catalogue.newDeadline())),
    /unknown field "added"/,
  );
});
