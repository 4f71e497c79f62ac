/** The fixture and the requests with which the state machine suite tests LMDB. */
import { cpSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { msgpackCodec } from '../../../consensus/src/data/msgpack-codec.ts';
import type { StateMachineSuiteOptions } from '../../../testing/src/conformance/state-machine/context.ts';
import { LmdbStateMachine } from '../../src/store/lmdb-state-machine.ts';

interface Put {
  readonly key: string;
  readonly value: number;
}

export const LMDB_SUITE_OPTIONS: StateMachineSuiteOptions<Put, number | null> = {
  persistent: true,
  capabilities: ['crash', 'lock'],
  codec: msgpackCodec(),
  makeRequest: (number) => ({ key: `key ${number % 7000}`, value: number }),
  makeFailingRequest: () => ({ key: 'fail', value: 0 }),
  create: () => {
    const root = mkdtempSync(join(tmpdir(), 'zlayer-state-'));
    let directory = mkdtempSync(join(root, 'run-'));
    let machine: LmdbStateMachine<Put, number | null>;
    return {
      make: () => {
        machine = new LmdbStateMachine({
          directory,
          apply(transaction, { key, value }) {
            const pairs = transaction.table<string, number>('pairs');
            const before = pairs.get(key) ?? null;
            pairs.put(key, value);
            if (key === 'fail') {
              throw new Error('a request that fails');
            }
            return before;
          },
        });
        return machine;
      },
      readState: () => machine.read((transaction) => [...transaction.table('pairs').range()]),
      // Simulates `kill -9`: the next run gets the files as they are now, without what `close` writes.
      crash: async () => {
        const copy = mkdtempSync(join(root, 'run-'));
        for (const name of readdirSync(directory).filter((each) => each.startsWith('state-'))) {
          const filter = (path: string): boolean => !path.endsWith('lock.mdb');
          cpSync(join(directory, name), join(copy, name), { recursive: true, filter });
        }
        directory = copy;
        await machine.close();
      },
      remove: () => rmSync(root, { recursive: true }),
    };
  },
};
