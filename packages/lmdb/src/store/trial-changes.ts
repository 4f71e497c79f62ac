/** The changes of a transaction that is never committed: the trial of a migration, or the rehearsal of a command. */

import type { FailedRequest, Migrations } from 'zlayer-consensus';
import type { Rehearsed } from 'zlayer-consensus/extension';
import type { ContentChecksum } from 'zlayer-consensus/ports';
import type { ApplyContext } from 'zlayer-consensus/storage/memory';
import { failedMigration, hex, type MigrationRequest } from 'zlayer-consensus/toolkit';
import { ChangeLayer } from '../rows/change-layer.ts';
import { hashOfRow } from '../rows/row-sums.ts';
import type { RowChange } from '../rows/sorted-changes.ts';
import { runWrite, type StateTransaction, trialRulesOf } from '../rows/state-transaction.ts';
import type { StateRows } from '../rows/transaction-scope.ts';

/** Read its results before the state changes. */
export class TrialChanges implements Rehearsed {
  readonly #rows: StateRows;
  readonly #budgetMax: number;
  readonly #changes = new ChangeLayer();

  /** @param budgetMax - Lowers the stored budget. A migration takes none, because all members must try it by the same rules. */
  constructor(rows: StateRows, budgetMax: number = Number.POSITIVE_INFINITY) {
    this.#rows = rows;
    this.#budgetMax = budgetMax;
  }

  get writes(): Rehearsed['writes'] {
    return Array.from(this.#changes.entries(), (value) => ({ value }));
  }

  /** The bytes that the changes add to the rows, minus those that they remove. A put adds at least one. */
  get growthBytes(): number {
    const bytesOf = (key: string, value: Uint8Array | null): number => (value === null ? 0 : key.length + value.length);
    const putCount = this.#changes.entries().reduce((count, [, value]) => count + Number(value !== null), 0);
    return this.#sum(bytesOf) + putCount;
  }

  run<T>(write: (transaction: StateTransaction) => T): T {
    const changes = this.#changes;
    return changes.atomically(() => runWrite(this.#rows, changes, write, trialRulesOf(this.#rows, this.#budgetMax)));
  }

  migrate(
    request: MigrationRequest,
    migrations: Migrations<StateTransaction> | undefined,
    context: ApplyContext,
  ): FailedRequest | null {
    const watchState = (): (() => boolean) => {
      const { writeCount } = this.#changes;
      return () => this.#changes.writeCount !== writeCount;
    };
    try {
      return this.run((transaction) => request.attempt(migrations, transaction, context, watchState));
    } catch (refusal) {
      // The transaction throws these itself, whatever the migration has done with them.
      return failedMigration(context.version, refusal);
    }
  }

  /** What the changes would add to the checksum of the state. */
  checksum(): ContentChecksum {
    return { method: 'zlayer-lmdb-change/1', value: hex(this.#sum(hashOfRow) >>> 0) };
  }

  #sum(measure: (...change: RowChange) => number): number {
    let sum = 0;
    for (const [key, value] of this.#changes.entries()) {
      sum += measure(key, value) - measure(key, this.#rows.get(key, false));
    }
    return sum;
  }
}
