/**
 * Checks a history of swaps under failovers and compactions. Each response names its revision, so the revisions give the
 * only order in which the history can be linearizable, and the check needs no search.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../../test/support/until.ts';
import { ApiClient } from './support/api-client.ts';
import { Cluster, OWN_PROGRAM } from './support/cluster.ts';

const CALLERS = 12;
const FAILOVERS = 3;
const SWAPS_PER_LEADER = 300;
const COMPARE_MOD = 2;
const key = Buffer.from('contended');

interface Reply {
  readonly header?: { readonly revision: bigint };
  readonly succeeded?: boolean;
  readonly responses?: readonly {
    readonly responseRange?: { readonly kvs: readonly { readonly value: Buffer; readonly modRevision: bigint }[] };
  }[];
}

interface Attempt {
  /** Unique in the history. */
  readonly value: string;
  readonly expectedRevision: bigint;
  /** The highest revision of the responses that arrived before this call began. */
  readonly revisionAtStart: bigint;
  /** Has no header if the call failed. */
  readonly reply: Reply;
}

/** The store has one key, so each revision is the result of one swap, which expected the revision before it. */
function assertLinearizable(history: readonly Attempt[]): void {
  const attemptOf = new Map(history.map((attempt) => [attempt.value, attempt]));
  const valueAt = new Map([[2n, 'initial']]);
  for (const { value, expectedRevision, revisionAtStart, reply } of history) {
    if (reply.header === undefined) {
      continue;
    }
    const { revision } = reply.header;
    const comparedRevision = reply.succeeded ? revision - 1n : revision;
    assert.ok(comparedRevision >= revisionAtStart, `${value} was compared with an outdated revision`);
    assert.equal(reply.succeeded, comparedRevision === expectedRevision);
    const stored = reply.succeeded ? { value, modRevision: revision } : reply.responses?.[0]?.responseRange?.kvs[0];
    assert.equal(stored?.modRevision, revision, `${value} returned the key of another revision`);
    const storedValue = String(stored?.value);
    assert.equal(valueAt.get(revision) ?? storedValue, storedValue, `revision ${revision} has two values`);
    valueAt.set(revision, storedValue);
  }
  for (const [revision, value] of [...valueAt].slice(1)) {
    assert.equal(attemptOf.get(value)?.expectedRevision, revision - 1n);
    assert.notEqual(attemptOf.get(value)?.reply.succeeded, false, `${value} was stored, but reported a failure`);
  }
}

test('swaps are linearizable while leaders are killed and the newest revision is compacted', async (t) => {
  const cluster = await Cluster.start(OWN_PROGRAM, { count: 3 });
  const clients = cluster.addresses.map((address) => new ApiClient(address));
  let isRunning = true;
  t.after(async () => {
    isRunning = false;
    await cluster.stop();
    for (const client of clients) {
      client.close();
    }
  });
  const call = (number: number, method: string, request: object): Promise<Reply> =>
    (clients[number % clients.length] ?? assert.fail()).call(method, request);
  let newest = (await call(0, 'KV.Put', { key, value: Buffer.from('initial') })).header?.revision ?? assert.fail();
  const history: Attempt[] = [];
  const counts = { succeeded: 0, failed: 0, compactions: 0 };
  const swapRepeatedly = async (caller: number): Promise<void> => {
    for (let number = caller, expectedRevision = newest; isRunning; number += 1) {
      const [value, revisionAtStart] = [`swap ${number} of caller ${caller}`, newest];
      const reply = await call(number, 'KV.Txn', {
        compare: [{ key, target: COMPARE_MOD, modRevision: expectedRevision }],
        success: [{ requestPut: { key, value: Buffer.from(value) } }],
        failure: [{ requestRange: { key } }],
      });
      history.push({ value, expectedRevision, revisionAtStart, reply });
      if (reply.header !== undefined) {
        counts[reply.succeeded ? 'succeeded' : 'failed'] += 1;
        expectedRevision = reply.header.revision;
        // biome-ignore lint/complexity/useMathMinMax: Math.max does not take bigints.
        newest = expectedRevision > newest ? expectedRevision : newest;
      }
    }
  };
  const compactRepeatedly = async (): Promise<void> => {
    for (let number = 0; isRunning; number += 1) {
      // The next revision often exists when the compaction is applied. It then removes the revision of failed swaps.
      const { header } = await call(number, 'KV.Compact', { revision: newest + 1n });
      counts.compactions += Number(header !== undefined);
    }
  };
  const load = [compactRepeatedly(), ...Array.from({ length: CALLERS }, (_, caller) => swapRepeatedly(caller))];
  const whenProgressed = async (): Promise<void> => {
    const before = { ...counts };
    await until(() => counts.failed > before.failed + SWAPS_PER_LEADER && counts.compactions > before.compactions);
  };
  for (let failover = 0; failover < FAILOVERS; failover += 1) {
    await whenProgressed();
    const leader = await cluster.leader();
    await cluster.endMember(leader, 'SIGKILL');
    await cluster.startMember(leader);
  }
  await whenProgressed();
  isRunning = false;
  await Promise.all(load);
  t.diagnostic(`${history.length} calls: ${JSON.stringify(counts)}`);
  assertLinearizable(history);
  assert.ok(!history.some(({ reply }) => 'details' in reply && String(reply.details).includes('compacted')));
});
