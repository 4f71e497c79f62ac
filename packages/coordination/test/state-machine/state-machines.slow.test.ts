import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { runSuite, stateMachineSuite } from 'zlayer-consensus-testing/conformance';
import { Random } from '../../../../test/support/random.ts';
import { KEY_BYTES_MAX } from '../../src/core/check-request.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import type { CoordinationStateMachine } from '../../src/state-machine/coordination-state-machine.ts';
import { bytes, put } from '../support/bytes.ts';
import { backends, codec, Machine } from '../support/machines.ts';
import { randomRequest } from '../support/random-requests.ts';
import { ReferenceStore } from '../support/reference-store.ts';

for (const [name, makeHome] of Object.entries(backends)) {
  describe(`the state machine, state in ${name}`, () => {
    runSuite(
      stateMachineSuite<Request, Response>({
        persistent: name === 'disk',
        codec,
        makeRequest: (number) => put(`key ${number % 50}`, `${number}`),
        // An invalid request produces a rejection response, not an exception.
        makeFailingRequest: null,
        create: () => {
          const backend = makeHome();
          let machine: CoordinationStateMachine;
          const make = () => {
            machine = backend.make();
            return machine;
          };
          const readState = () => machine.range({ type: 'range', key: bytes('\0'), end: bytes('\0') });
          return { make, readState, remove: () => backend.remove() };
        },
      }),
      test,
    );

    test('accepts keys of the maximum length and their successors as range bounds', async () => {
      const machine = await Machine.open(makeHome());
      await machine.apply({ type: 'grant', lease: -1n, ttlMs: 1000 });
      for (const key of [Buffer.alloc(KEY_BYTES_MAX, 'x'), Buffer.alloc(KEY_BYTES_MAX / 2, 0xff), Buffer.alloc(960)]) {
        const put = { type: 'put', key, value: key, lease: -1n } as const;
        const [, { revision = 0 } = {}] = (await machine.apply(put, put)) as readonly { readonly revision?: number }[];
        const range = { type: 'range', key, end: Buffer.concat([key, Buffer.of(0)]), revision: revision - 1 } as const;
        const [found] = await machine.apply(range);
        assert.deepEqual(found?.type === 'range' && found.keyValues.map(({ version }) => version), [1]);
        assert.equal(machine.state.range({ ...range, key: range.end, revision: 0 }).keyValues.length, 0);
      }
      await machine.end();
    });

    test('responds like the reference model, also after restoring a snapshot', async () => {
      const random = new Random(7);
      const slow = new ReferenceStore();
      const machine = await Machine.open(makeHome());
      const copy = await Machine.open(makeHome());
      const step = async (machines: readonly Machine[]): Promise<void> => {
        const requests = [1, 2, 3].map(() => randomRequest(random, slow.revision));
        const expected = requests.map((request) => slow.apply(request));
        for (const each of machines) {
          // Use either one batch entry or one entry per request.
          const [first] = random.once(2) ? await each.apply({ type: 'batch', requests }) : [];
          const responses = first?.type === 'batch' ? first.responses : await each.apply(...requests);
          const shown = responses.map((response) =>
            response.type === 'rejected' ? { ...response, message: '' } : response,
          );
          assert.deepEqual(shown, expected);
        }
      };
      for (let count = 0; count < 100; count += 1) {
        await step([machine]);
      }
      await copy.copy(machine);
      for (let count = 0; count < 100; count += 1) {
        await step([machine, copy]);
      }
      await Promise.all([machine.end(), copy.end()]);
    });
  });
}
