import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { type ListInput, listModel, resolveAppends } from '../../simulator/groups/list-model.ts';
import { Clients, type Operations } from '../client/clients.ts';
import type { HostReport } from '../cluster/node-commands.ts';
import { checkModel } from '../run/check-history.ts';
import type { Workload } from '../workload.ts';

const KEYS = Array.from({ length: 16 }, (_, position) => `key-${position}`);
const REPLICATION_FACTOR = 3;

const OPERATIONS: Operations<ListInput, string> = {
  next: (random) => inputOf(random.weighted({ append: 20, read: 20, delete: 1 }), random.pick(KEYS)),
  final: () => KEYS.flatMap((key) => [inputOf('append', key), inputOf('read', key)]),
};

export const workload: Workload<ListInput, string> = {
  startClients: (setup, history, targets) => new Clients(setup, history, targets, OPERATIONS),
  checkHistory: (operations, limits) => checkModel(resolveAppends(operations), listModel(), limits),
  /** Hosts differ in their groups, so they are compared here, and each then stands for the same state. */
  async readReplicas(cluster) {
    const reports = await Promise.all(cluster.members.map((member) => cluster.call(member, 'report', null)));
    const problems = problemsIn(reports);
    assert.ok(problems.length === 0, problems.join('; '));
    const state = { keys: KEYS.length, digest: 'equal logs' };
    return (await cluster.statuses()).map(({ member, appliedIndex }) => ({
      nodeId: member.nodeId,
      appliedIndex,
      ...state,
    }));
  },
};

let itemCount = 0;

function inputOf(type: ListInput['type'], key: string): ListInput {
  itemCount += 1;
  return type === 'append' ? { type, key, item: `<${itemCount}>` } : { type, key };
}

/** In the end, every group hibernates with equal logs on exactly the hosts that the catalogue lists. */
function problemsIn(reports: readonly HostReport[]): string[] {
  const problems = reports.flatMap(({ stored, listed, awakeCount, moveCount }) => {
    const isSettled =
      awakeCount + moveCount === 0 && isDeepStrictEqual(new Set(Object.keys(stored).map(Number)), new Set(listed));
    return isSettled ? [] : `a host has ${JSON.stringify({ stored, listed, awakeCount, moveCount })}`;
  });
  for (const group of new Set(reports.flatMap(({ listed }) => listed))) {
    const ends = reports.flatMap(({ stored }) => stored[group] ?? []);
    if (ends.length !== Math.min(REPLICATION_FACTOR, reports.length) || new Set(ends).size > 1) {
      problems.push(`the logs of group ${group} end at ${ends.join(', ')}`);
    }
  }
  return problems;
}
