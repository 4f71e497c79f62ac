/**
 * Runs the transactions that the writer has taken from its queue on the replica, and decides whether those that cannot
 * be repeated share a SQLite commit (transaction-group.ts).
 */
import type { Executed, Replica } from './replica.ts';
import type { Outcome, Run } from './transaction-group.ts';
import { nothing, type WaitingTransaction } from './waiting-transaction.ts';

export interface AppliedStateSource {
  /** Returns this node's applied state, encoded. The writer treats it as opaque. */
  readonly appliedState: () => Uint8Array;
}

/** Each method takes the result of one call of `WaitQueue.takeNext`. */
export class TransactionRunner {
  readonly #log: AppliedStateSource;
  #running: readonly WaitingTransaction[] = [];
  /**
   * True while several leased transactions may share a SQLite commit. It stays false once one transaction
   * has rolled back a whole group, for example with INSERT OR ROLLBACK, because the application will probably run that
   * statement again.
   */
  #sharesCommits = true;

  constructor(log: AppliedStateSource) {
    this.#log = log;
  }

  /**
   * True if the transaction is among those that are being executed right now. If one of their functions aborts its
   * signal, the transaction still commits, so the abort must report an unknown outcome.
   */
  isRunning(transaction: WaitingTransaction): boolean {
    return this.#running.includes(transaction);
  }

  /** Executes the transactions as a batch of their own: see `Replica.execute`. */
  execute(replica: Replica, transactions: readonly WaitingTransaction[]): Executed {
    return this.#whileRunning(transactions, () => {
      const applied = this.#log.appliedState();
      const work = transactions[0]?.work;
      if (work?.type === 'pages') {
        return replica.executeWithPages(work.addPages, applied);
      }
      if (work?.type === 'begin') {
        return { ...replica.execute([], applied), outcomes: [null] };
      }
      return replica.execute(runsOf(transactions), applied, { enforcesForeignKeys: work?.type !== 'migration' });
    });
  }

  /** Adds functions that can be retried to the pending batch: see `Replica.run`. */
  run(replica: Replica, transactions: readonly WaitingTransaction[]): readonly Outcome[] {
    return this.#whileRunning(transactions, () => replica.run(runsOf(transactions), this.#log.appliedState()));
  }

  /**
   * Adds the first leased transaction to the pending batch. The others follow while they may share its commit, and
   * while `hasTime` returns true. Returns the outcomes of those that have run: see `Replica.runLeased`.
   */
  runLeased(replica: Replica, transactions: readonly WaitingTransaction[], hasTime: () => boolean): readonly Outcome[] {
    const mayContinue = (): boolean => this.#sharesCommits && hasTime();
    const group = this.#whileRunning(transactions, () =>
      replica.runLeased(runsOf(transactions), this.#log.appliedState(), mayContinue),
    );
    if (group.isRolledBackTogether) {
      this.#sharesCommits = false;
    }
    return group.outcomes;
  }

  #whileRunning<T>(transactions: readonly WaitingTransaction[], run: () => T): T {
    this.#running = transactions;
    try {
      return run();
    } finally {
      this.#running = [];
    }
  }
}

function runsOf(transactions: readonly WaitingTransaction[]): readonly Run[] {
  return transactions.map(({ work }) => ('run' in work ? work.run : nothing));
}
