/** Transactions of a state on disk, as functions that a test writes down where it needs them. */

import type { TestContext } from 'node:test';
import { msgpackCodec } from '../../../consensus/src/codec/msgpack-codec.ts';
import { normalEntry } from '../../../consensus/src/core/entry.ts';
import { logId } from '../../../consensus/src/core/ids.ts';
import { FailedRequest } from '../../../consensus/src/ports/apply-function.ts';
import { LmdbStateMachine } from '../../src/lmdb-state-machine.ts';
import type { StateTransaction } from '../../src/state-transaction.ts';
import { makeDirectory } from './state-kit.ts';

/** A machine whose apply is whatever the test says at the time. */
export class Lab {
  readonly directory: string;
  readonly machine: LmdbStateMachine<null, unknown>;
  #work: (transaction: StateTransaction) => unknown = () => null;

  constructor(directory: string) {
    this.directory = directory;
    this.machine = new LmdbStateMachine({ directory, apply: (transaction) => this.#work(transaction) });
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

/** With an empty state, closed when the test ends. */
export async function openLab(context: TestContext): Promise<Lab> {
  const lab = new Lab(makeDirectory(context));
  await lab.machine.open(msgpackCodec());
  context.after(() => lab.machine.close());
  return lab;
}
