/** Stores an application of `zlayer-consensus/app` in LMDB, with tables that its commands keep themselves. */

import { StorageError } from 'zlayer-consensus';
import type { App, AppApi, NodeApp } from 'zlayer-consensus/app';
import type { ApplyContext } from 'zlayer-consensus/storage/memory';
import { checkOptions } from 'zlayer-consensus/toolkit';
import type { StateReadTransaction, StateTransaction } from '../rows/state-transaction.ts';
import { LMDB_STATE_MACHINE_OPTIONS, type LmdbStateMachineOptions } from '../store/options.ts';
import { CheckedStateMachine } from './checked-state-machine.ts';
import { CATALOGUE_TABLE, LmdbTables, LmdbTransaction } from './library-tables.ts';

/**
 * The options of `lmdbApp`. They are the options of `LmdbStateMachine`, minus the options that the application
 * determines, such as `apply`.
 */
export interface LmdbAppOptions
  extends Omit<
    LmdbStateMachineOptions<unknown, unknown>,
    'apply' | 'validate' | 'versions' | 'migrations' | 'fatalApplyErrors'
  > {}

/**
 * Returns an application that keeps its state, timers and effects in LMDB, for the option `app` of `startNode`. A
 * command that rejects or throws is rolled back. Table names that start with `zlayer/` are reserved.
 *
 * @param app - An application from `appBuilder<StateTransaction, StateReadTransaction>()`.
 * @param options - The directory of this node's state.
 * @throws TypeError if an option is invalid, or the application has an in-memory state
 */
export function lmdbApp<Commands, Queries>(
  app: App<StateReadTransaction, Commands, Queries>,
  options: LmdbAppOptions,
): NodeApp<StateReadTransaction, AppApi<Commands, Queries>> {
  const {
    apply: _a,
    validate: _b,
    versions: _c,
    migrations: _d,
    fatalApplyErrors: _e,
    ...rules
  } = LMDB_STATE_MACHINE_OPTIONS;
  checkOptions('lmdbApp', options, rules);
  return app.storedIn(({ apply, validate, versions, migrations }) => {
    const machine = new CheckedStateMachine(refuseIndexes, {
      ...options,
      apply: (transaction, request, context) => apply(new LmdbTransaction(transaction), request, context),
      validate,
      versions,
      migrations: Object.fromEntries(
        Object.entries(migrations).map(([version, migrate]) => [
          version,
          (transaction: StateTransaction, context: ApplyContext) =>
            migrate(transaction, context, () => new LmdbTransaction(transaction)),
        ]),
      ),
    });
    return {
      stateMachine: Object.assign(machine, { isValidateReadOnly: true }),
      readTables: (read) => machine.read((transaction) => read(new LmdbTables(transaction))),
      rehearse: (run) => machine.rehearse((transaction) => run(transaction, new LmdbTransaction(transaction))),
    };
  });
}

function refuseIndexes(transaction: StateReadTransaction): void {
  if (transaction.table(CATALOGUE_TABLE).count() > 0) {
    throw new StorageError(
      'the state has indexes or defaults, which lmdbApp would not maintain: start a release with tableBuilder',
    );
  }
}
