import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { StateSnapshot } from '../../../consensus/src/ports/state-machine.ts';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';
import { stateMachineSuite } from '../../src/conformance/state-machine-suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { CODEC, MACHINE_MUTANTS, type Put, PutMachine } from './state-machine-mutants.ts';

describe('the state machine suite', () => {
  test('passes a machine that keeps the contract', async () => {
    assert.deepEqual(await failingCases(suiteFor(() => new PutMachine())), []);
  });

  for (const [name, { make, caughtBy }] of Object.entries(MACHINE_MUTANTS)) {
    test(`catches a machine that ${name}`, () => expectCaught(suiteFor(make), caughtBy));
  }

  test('comes to an end where each request creates something, and a snapshot shows what comes later', async () => {
    const name = 'a snapshot is not affected by applies that come while it is read';
    const makeRequest = (number: number): Put => ({ key: `key ${number}`, value: number });
    const suite = stateMachineSuite<Put, number | null>({ ...options(() => new LiveSnapshots()), makeRequest });
    await expectCaught(suite, [name]);
  });

  test('catches a machine that loses what it says it keeps', async () => {
    const suite = suiteFor(() => new PutMachine(), { persistent: true });
    assert.deepEqual(await failingCases(suite), [
      'says of itself whether its state survives a restart',
      'state, last applied entry and membership are there together when reopened',
      'a state that survives by itself is refused beside another log, and stays',
      'a restored state is there when reopened',
    ]);
  });

  test('leaves out what a machine does not have, and says so', () => {
    const { notCovered } = stateMachineSuite<Put, number | null>({
      ...options(() => new PutMachine()),
      makeFailingRequest: null,
    });
    const names = notCovered.map(({ name }) => name);
    for (const name of [
      'a request that throws fails alone, the same however entries are batched',
      'state, last applied entry and membership are there together when reopened',
      'a restored state is there when reopened',
    ]) {
      assert.ok(names.includes(name), name);
    }
    assert.ok(notCovered.every(({ reason }) => /persistent: false|no request that fails/.test(reason)));
  });

  test('leaves out what a place can not do, and says so', () => {
    const { notCovered } = suiteFor(() => new PutMachine(), { persistent: true });
    const missing = new Set(notCovered.map(({ reason }) => /no '([a-z-]+)'/.exec(reason)?.[1]));
    assert.deepEqual([...missing].toSorted(), ['crash', 'faults', 'lock']);
  });
});

/** Its snapshots have a chunk for each row that is there when they come to it. */
class LiveSnapshots extends PutMachine {
  override async snapshot(): Promise<StateSnapshot> {
    const view = await super.snapshot();
    await view.close();
    const { state } = this;
    async function* chunks(): AsyncGenerator<Uint8Array, void> {
      for (const row of state) {
        yield new TextEncoder().encode(JSON.stringify(row));
      }
    }
    return { applied: this.applied(), codecId: view.codecId, chunks, close: async () => undefined };
  }
}

function options(make: () => PutMachine) {
  const create = () => {
    const machine = make();
    return { make: () => machine, readState: () => machine.state };
  };
  return {
    create,
    codec: CODEC,
    makeRequest: (number: number): Put => ({ key: `key ${number % 7000}`, value: number }),
    makeFailingRequest: (): Put => ({ key: 'fail', value: 0 }),
    persistent: false,
  };
}

function suiteFor(make: () => PutMachine, { persistent } = { persistent: false }): ConformanceSuite {
  return stateMachineSuite<Put, number | null>({ ...options(make), persistent });
}
