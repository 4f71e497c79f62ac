/**
 * Refuses calls to a database while one of its synchronous transactions is running. Such a call would not be part of the
 * transaction: a read would miss the writes that are not durable yet, and a write would survive a rollback.
 */
import type { Connection } from '../../sql/connection.ts';

const MESSAGE =
  'the database cannot be used inside its own transaction, nor can its prepared statements or an ORM: use the ' +
  "function's argument, as in database.transaction((tx) => tx.prepare(text).run(...values)), or the ORM's own " +
  'transaction. A SQL function must receive its data as arguments';

export class ReentryGuard {
  /** The running transaction, with the error of its first refused call. Null unless a transaction is running. */
  #running: { refusal: TypeError | null } | null = null;

  /** Calls `transaction`. Throws if a call was refused meanwhile, even if the application has caught that error. */
  run<T>(transaction: () => T): T {
    const running: { refusal: TypeError | null } = { refusal: null };
    this.#running = running;
    try {
      const result = transaction();
      if (running.refusal !== null) {
        throw running.refusal;
      }
      return result;
    } finally {
      this.#running = null;
    }
  }

  /** @throws TypeError during `run` */
  check(): void {
    if (this.#running !== null) {
      this.#running.refusal ??= new TypeError(MESSAGE);
      throw this.#running.refusal;
    }
  }
}

/** Returns the read connection of a database for a statement of the application. */
export function checkedConnection(state: {
  readonly connection: Connection;
  assertOutsideTransaction(): void;
}): Connection {
  state.assertOutsideTransaction();
  return state.connection;
}
