/** Runs one committed request in a transaction. */

import { FailedRequest, type Migrations } from 'zlayer-consensus';
import type { Command } from 'zlayer-consensus/ports';
import { assertSynchronous, type MigrationRequest, runAtEntry } from 'zlayer-consensus/toolkit';
import type { ChangeLayer } from '../rows/change-layer.ts';
import { runWrite, type StateTransaction } from '../rows/state-transaction.ts';
import type { Rules, StateRows } from '../rows/transaction-scope.ts';
import type { LmdbStateMachineOptions } from './options.ts';

/** The request that runs the migrations of an activation. Decoding a request from the log never produces one. */
export class Activation {
  readonly request: MigrationRequest;
  readonly migrations: Migrations<StateTransaction> | undefined;

  constructor(request: MigrationRequest, migrations: Migrations<StateTransaction> | undefined) {
    this.request = request;
    this.migrations = migrations;
  }
}

interface Group {
  readonly rows: StateRows;
  readonly changes: ChangeLayer;
  readonly rules: Rules;
}

/**
 * Adds the changes of one command to its group, all or none. If the application throws, returns a `FailedRequest`.
 * In two cases the error is rethrown and stops the node: if `fatalApplyErrors` is set, and if the constructor of
 * `FailedRequest` finds that the error may be specific to this node.
 */
export function executeCommand<Request, Response>(
  { apply, fatalApplyErrors = false }: LmdbStateMachineOptions<Request, Response>,
  { rows, changes, rules }: Group,
  { request, context }: Command<Request>,
): Response | FailedRequest {
  const run = (): unknown => {
    if (request instanceof Activation) {
      // Its trial has met the budget, and the version is active now.
      const unlimited = { ...rules, budget: Number.POSITIVE_INFINITY };
      return runWrite(
        rows,
        changes,
        (transaction) => request.request.run(request.migrations, transaction, context),
        unlimited,
      );
    }
    const response = runWrite(
      rows,
      changes,
      (transaction) => runAtEntry(context, apply, transaction, request, context),
      rules,
    );
    assertSynchronous(response, 'the request was not applied, and its transaction is closed');
    return response;
  };
  try {
    // Safe: promises were excluded above.
    return changes.atomically(run) as Response;
  } catch (error) {
    if (fatalApplyErrors || request instanceof Activation) {
      throw error;
    }
    return new FailedRequest(error, { isUndone: true, isJournaled: true });
  }
}
