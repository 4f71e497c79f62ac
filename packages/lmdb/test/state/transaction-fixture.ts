/** Lets a test run inline functions as transactions of an `LmdbStateMachine`. */

import type { TestContext } from 'node:test';
import { FailedRequest } from '../../../consensus/src/base/ports/apply-function.ts';
import { normalEntry } from '../../../consensus/src/core/entry.ts';
import { logId } from '../../../consensus/src/core/ids.ts';
import { msgpackCodec } from '../../../consensus/src/data/msgpack-codec.ts';
import { Driven } from '../../../consensus/test/support/driven.ts';
import type { StateReadTransaction, StateTransaction } from '../../src/rows/state-transaction.ts';
import { LmdbStateMachine } from '../../src/store/lmdb-state-machine.ts';
import { makeDirectory } from './state-kit.ts';

/** A state machine that applies whichever function the test passes to `apply`. */
export class TransactionFixture {
  readonly directory: string;
  readonly machine: Driven<null, unknown, StateReadTransaction>;
  #work: (transaction: StateTransaction) => unknown = () => null;

  constructor(directory: string) {
    this.directory = directory;
    this.machine = new Driven(new LmdbStateMachine({ directory, apply: (transaction) => this.#work(transaction) }));
  }

  async apply<T>(work: (transaction: StateTransaction) => T): Promise<T> {
    this.#work = work;
    const index = this.machine.applied().lastApplied.index + 1;
    const payload = msgpackCodec<null, unknown>().encodeRequest(null);
    const [response] = await this.machine.apply([normalEntry(logId(1, index), 1, payload)]);
    if (response instanceof FailedRequest) {
      throw response.error;
    }
    return response as T;
  }

  async writeToDisk(): Promise<void> {
    await (await this.machine.snapshot()).close();
  }
}

/** Opens a fixture with an empty state. It is closed when the test ends. */
export async function openFixture(context: TestContext): Promise<TransactionFixture> {
  const fixture = new TransactionFixture(makeDirectory(context));
  await fixture.machine.open();
  context.after(() => fixture.machine.close());
  return fixture;
}
