/**
 * Checks of the final state: every acknowledged write was applied once, no failed write was applied, and all replicas
 * are identical.
 */

import assert from 'node:assert/strict';
import type { Operation } from 'zlayer-consensus-testing/linearizability';
import type { Cluster } from '../cluster/cluster.ts';
import type { ReplicaReport } from '../report/result.ts';

/** The write operations of all workloads. */
const WRITES: ReadonlySet<string> = new Set(['put', 'delete', 'cas', 'write', 'append']);

type AnyOperation = Pick<Operation<{ readonly type: string }, unknown>, 'type' | 'input'>;

export interface LedgerFindings {
  readonly acknowledged: number;
  /** This and the following fields list operation IDs. */
  readonly lost: readonly number[];
  readonly appliedTwice: readonly number[];
  /** Writes that were applied although they were reported as failed. */
  readonly appliedThoughFailed: readonly number[];
  /** Writes that were applied but never issued. */
  readonly phantoms: readonly number[];
}

/**
 * @param operations The history, indexed by operation ID.
 * @param ledger Pairs of an operation ID and the number of times that write was applied.
 */
export function checkLedger(
  operations: readonly AnyOperation[],
  ledger: readonly (readonly [number, number])[],
): LedgerFindings {
  const applied = new Map(ledger);
  const writes = [...operations.entries()].filter(([, operation]) => isWrite(operation));
  const idsOf = (type: string, isFound: boolean): readonly number[] =>
    writes.filter(([id, operation]) => operation.type === type && applied.has(id) === isFound).map(([id]) => id);
  return {
    acknowledged: writes.filter(([, { type }]) => type === 'ok').length,
    lost: idsOf('ok', false),
    appliedTwice: ledger.filter(([, times]) => times > 1).map(([id]) => id),
    appliedThoughFailed: idsOf('failed', true),
    phantoms: ledger
      .map(([id]) => id)
      .filter((id) => {
        const operation = operations[id];
        return operation === undefined || !isWrite(operation);
      }),
  };
}

export function isWrite({ input }: AnyOperation): boolean {
  return WRITES.has(input.type);
}

/** Returns one message for each kind of violation that occurred. */
export function describeLedger({
  lost,
  appliedTwice,
  appliedThoughFailed,
  phantoms,
}: LedgerFindings): readonly string[] {
  return [
    listed(lost, 'acknowledged and lost'),
    listed(appliedTwice, 'applied more than once'),
    listed(appliedThoughFailed, 'applied but reported as failed'),
    listed(phantoms, 'applied but never issued'),
  ].flat();
}

function listed(ids: readonly number[], what: string): readonly string[] {
  if (ids.length === 0) {
    return [];
  }
  const some = ids.slice(0, 10).join(', ');
  return [`${ids.length} writes were ${what}: operations ${some}${ids.length > 10 ? ', ...' : ''}`];
}

/** Returns the digest of each node. @throws Error unless all have the same applied index */
export async function readDigests(cluster: Cluster): Promise<readonly ReplicaReport[]> {
  const replicas = await Promise.all(
    cluster.members.map(async (member) => ({ nodeId: member.nodeId, ...(await cluster.call(member, 'digest', null)) })),
  );
  const indexes = replicas.map(({ appliedIndex }) => appliedIndex);
  assert.ok(new Set(indexes).size === 1, `the applied indexes have not converged: ${indexes.join(', ')}`);
  return replicas;
}

/** Returns a message if the replicas diverged. */
export function describeDifferences(replicas: readonly ReplicaReport[]): readonly string[] {
  if (new Set(replicas.map(({ digest }) => digest)).size <= 1) {
    return [];
  }
  const states = replicas.map(({ nodeId, digest, keys }) => `node ${nodeId} has ${keys} keys, digest ${digest}`);
  return [`the nodes have the same applied index but different states: ${states.join('; ')}`];
}

/** Turns the IDs of applied writes into a ledger. */
export function countIds(ids: readonly number[]): readonly (readonly [number, number])[] {
  return Array.from(
    Map.groupBy(ids, (id) => id),
    ([id, all]) => [id, all.length],
  );
}
