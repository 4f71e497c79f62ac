import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { join } from 'node:path';
import { counterModel } from 'zlayer-consensus-testing/linearizability';
import { inspectFile } from '../../../packages/sqlite/src/cli/offline/inspect-file.ts';
import { Clients, type Operations } from '../client/clients.ts';
import { checkModel, reportOf } from '../run/check-history.ts';
import { Failure } from '../support/failure.ts';
import type { Workload } from '../workload.ts';
import { ACCOUNTS, type BankInput, type BankOutput, readTransfers } from './bank.ts';

const METHODS = {
  statement: 9,
  idempotent: 6,
  large: 1,
  // Several on one node share a log entry.
  async: 9,
  remoteStatement: 2,
  remoteBatch: 2,
  remoteTransaction: 2,
};

const OPERATIONS: Operations<BankInput, BankOutput> = {
  next(random) {
    const transfer = { source: random.below(ACCOUNTS), target: random.below(ACCOUNTS), amount: random.integer(1, 20) };
    return random.chance(0.25) ? { type: 'count' } : { type: 'write', method: random.weighted(METHODS), ...transfer };
  },
  // The write settles those that a killed node has abandoned.
  final: () => [{ type: 'write', method: 'statement', source: 0, target: 1, amount: 1 }, { type: 'list' }],
};

export const workload: Workload<BankInput, BankOutput> = {
  startClients: (setup, history, targets) => new Clients(setup, history, targets, OPERATIONS),

  /** The transfers must behave like a counter. The last list tells the number of each one whose outcome is unknown. */
  checkHistory(operations, limits) {
    const last = operations.findLast(({ type, input }) => type === 'ok' && input.type === 'list');
    if (last?.type !== 'ok') {
      return reportOf(operations.length, 'undecided', 'no node has listed the transfers');
    }
    const numbers = new Map([last.output].flat().map((id, index) => [id, index + 1]));
    const wrongId = operations.findIndex(
      (operation, id) =>
        operation.type === 'ok' &&
        operation.input.type === 'write' &&
        operation.callAt < last.callAt &&
        operation.output !== numbers.get(id),
    );
    if (wrongId >= 0) {
      return reportOf(operations.length, 'violation', `transfer ${wrongId} does not have the number that it returned`);
    }
    const counted = operations.flatMap((operation, id) => {
      const { process, callAt } = operation;
      const { output, returnAt } =
        operation.type === 'ok' ? operation : { output: numbers.get(id), returnAt: Number.MAX_SAFE_INTEGER };
      const input =
        operation.input.type === 'write' ? ({ type: 'add', amount: 1 } as const) : ({ type: 'get' } as const);
      const number = typeof output === 'object' ? output.length : output;
      return number === undefined || callAt > last.callAt
        ? []
        : ({ type: 'ok', process: `${process}/${id}`, input, output: number, callAt, returnAt } as const);
    });
    return checkModel(counted, counterModel(), limits);
  },

  /** Compares the files page by page. */
  async readReplicas(cluster) {
    const files = await Promise.all(
      cluster.members.map(async (member) => {
        const { appliedIndex } = await cluster.call(member, 'status', null);
        return { nodeId: member.nodeId, appliedIndex, ...inspectFile(join(cluster.directoryOf(member), 'db')) };
      }),
    );
    assert.ok(new Set(files.map(({ batchId }) => batchId)).size === 1, 'the files end with different transactions');
    return files.map(({ nodeId, appliedIndex, path, problems, checksums, pageCount }) => {
      if (problems.length > 0) {
        throw new Failure('violation', `the file of node ${nodeId} is corrupt: ${problems.join('; ')}`);
      }
      const pages = Array.from({ length: pageCount }, (_, index) => checksums.hashOf(index + 1));
      return {
        nodeId,
        appliedIndex,
        keys: readTransfers(path).length,
        digest: hash('sha256', pages.join()).slice(0, 16),
      };
    });
  },
};
