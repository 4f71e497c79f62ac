import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { AppliedState, StateSnapshot } from '../../../consensus/src/base/ports/state-machine.ts';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';
import { stateMachineSuite } from '../../src/conformance/state-machine/suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { CODEC, MACHINE_MUTANTS, type Put, PutMachine } from './state-machine-mutants.ts';

describe('stateMachineSuite', () => {
  test('passes a correct state machine', async () => {
    assert.deepEqual(await failingCases(suiteFor(() => new PutMachine())), []);
  });

  for (const [name, { make, caughtBy }] of Object.entries(MACHINE_MUTANTS)) {
    test(`catches a machine that ${name}`, () => expectCaught(suiteFor(make), caughtBy));
  }

  test('terminates when every request adds a row and the snapshot includes later rows', async () => {
    const name = 'isolates a snapshot from entries applied while it is read';
    const makeRequest = (number: number): Put => ({ key: `key ${number}`, value: number });
    const suite = stateMachineSuite<Put, number | null>({ ...options(() => new LiveSnapshots()), makeRequest });
    await expectCaught(suite, [name]);
  });

  test('catches a state machine that claims to be durable but is not', async () => {
    const suite = suiteFor(() => new PutMachine(), { persistent: true });
    assert.deepEqual(await failingCases(suite), [
      'reports in isDurable whether its state survives a restart',
      'returns a matching state, last applied entry and membership when reopened',
      'rejects an open for a different log, and retains its state, if it is durable',
      'retains a restored state when reopened',
    ]);
  });

  test('lists the cases that need durability or a failing request', () => {
    const { notCovered } = stateMachineSuite<Put, number | null>({
      ...options(() => new PutMachine()),
      makeFailingRequest: null,
    });
    const names = notCovered.map(({ name }) => name);
    for (const name of [
      'fails only the request that throws, regardless of batching',
      'returns a matching state, last applied entry and membership when reopened',
      'retains a restored state when reopened',
    ]) {
      assert.ok(names.includes(name), name);
    }
    assert.ok(notCovered.every(({ reason }) => /persistent: false|no failing request/.test(reason)));
  });

  test('lists the cases that need undeclared capabilities', () => {
    const { notCovered } = suiteFor(() => new PutMachine(), { persistent: true });
    const missing = new Set(notCovered.map(({ reason }) => /no '([a-z-]+)'/.exec(reason)?.[1]));
    assert.deepEqual([...missing].toSorted(), ['crash', 'faults', 'lock']);
  });
});

/** Its snapshots are not isolated: they yield a chunk for every row that exists when iteration reaches it. */
class LiveSnapshots extends PutMachine {
  override async snapshot(applied: AppliedState): Promise<StateSnapshot> {
    const view = await super.snapshot(applied);
    await view.close();
    const { state } = this;
    async function* chunks(): AsyncGenerator<Uint8Array, void> {
      for (const row of state) {
        yield new TextEncoder().encode(JSON.stringify(row));
      }
    }
    return { codecId: view.codecId, chunks, close: async () => undefined };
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
