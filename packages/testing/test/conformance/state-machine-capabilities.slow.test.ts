import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { msgpackCodec } from '../../../consensus/src/codec/value/msgpack-codec.ts';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';
import type { FixtureCapability } from '../../src/conformance/fixture.ts';
import { stateMachineSuite } from '../../src/conformance/state-machine/suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { JournalStateMachine, journalStateFixture, type Put, type StateRecord } from './journal-state-machine.ts';
import type { PlainProcess } from './plain-disk.ts';
import { decodeLine } from './plain-disk.ts';

const CAPABILITIES: readonly FixtureCapability[] = ['crash', 'crash-points', 'faults', 'lock'];

const ONE_MOMENT =
  'recovers a matching state, last applied entry and membership after a crash, and continues from there';
const RESTORED = 'has the old or the restored state after a crash during restore';
const POINTS = 'recovers a consistent state after a crash at any disk operation';
const POINTS_RESTORED = 'has the old or the restored state after a crash at any disk operation of a restore';
const POINTS_OPENED = 'loses nothing in a crash at any disk operation of a reopen';
const WRITE_ERROR = 'recovers a consistent state and continues after a write error';
const NOT_SYNCED = 'recovers a consistent state and continues after a sync error';
const FULL = 'recovers a consistent state and continues after a disk-full error';
const RESTORE_ERROR = 'has the old or the restored state after a disk error during restore';
const SECOND = 'rejects a second open of the same data, and keeps the first state machine working';

interface Mutant {
  readonly Machine: new (process: PlainProcess) => JournalStateMachine;
  readonly caughtBy: readonly string[];
}

const MUTANTS: Readonly<Record<string, Mutant>> = {
  'writes the last applied entry separately from the state': {
    Machine: class extends JournalStateMachine {
      override async persist(record: StateRecord): Promise<void> {
        if (record.type === 'apply') {
          await super.persist({ ...record, applied: this.applied });
        }
        await super.persist(record.type === 'apply' ? { ...record, commands: [] } : record);
      }
    },
    caughtBy: [ONE_MOMENT, POINTS],
  },
  'removes the old state before it writes the restored one': {
    Machine: class extends JournalStateMachine {
      override async persist(record: StateRecord): Promise<void> {
        if (record.type === 'restore') {
          await this.process.cut(0);
        }
        await super.persist(record);
      }
    },
    caughtBy: [RESTORED, POINTS_RESTORED, RESTORE_ERROR],
  },
  'rewrites its journal on open': {
    Machine: class extends JournalStateMachine {
      override async replay(): Promise<void> {
        await super.replay();
        const { lines } = this.disk;
        await this.process.cut(0);
        for (const line of lines) {
          await this.process.write(line);
        }
        await this.process.sync();
      }
    },
    caughtBy: [POINTS_OPENED],
  },
  'continues applying after a disk error': {
    Machine: class extends JournalStateMachine {
      override async useDisk(operation: () => Promise<void>): Promise<void> {
        await operation().catch(() => {});
      }
      override async replay(): Promise<void> {
        for (const line of this.disk.lines) {
          const record = decodeLine<StateRecord>(line);
          if (record !== null) {
            await this.take(record);
          }
        }
      }
    },
    caughtBy: [WRITE_ERROR, NOT_SYNCED, FULL, RESTORE_ERROR],
  },
  'has no lock': {
    Machine: class extends JournalStateMachine {
      override lock(): void {}
    },
    caughtBy: [SECOND],
  },
  'wrongly reports that it is not durable': {
    Machine: class extends JournalStateMachine {
      override readonly isDurable = false;
    },
    caughtBy: ['reports in isDurable whether its state survives a restart'],
  },
};

describe('stateMachineSuite with crashes and disk errors', () => {
  test('passes a correct state machine', async () => {
    assert.deepEqual(await failingCases(suiteFor(JournalStateMachine)), []);
  });

  for (const [name, { Machine, caughtBy }] of Object.entries(MUTANTS)) {
    test(`catches a machine that ${name}`, () => expectCaught(suiteFor(Machine), caughtBy));
  }

  test('has a broken state machine for every case that needs a capability', () => {
    const optional = suiteFor(JournalStateMachine, []).notCovered.map(({ name }) => name);
    const caught = new Set(Object.values(MUTANTS).flatMap(({ caughtBy }) => caughtBy));
    assert.equal(optional.length, 10);
    assert.deepEqual(
      optional.filter((name) => !caught.has(name)),
      [],
    );
  });
});

function suiteFor(Machine: Mutant['Machine'], capabilities = CAPABILITIES): ConformanceSuite {
  return stateMachineSuite<Put, number | null>({
    persistent: true,
    capabilities,
    codec: msgpackCodec(),
    makeRequest: (number) => ({ key: `key ${number % 7000}`, value: number }),
    makeFailingRequest: () => ({ key: 'fail', value: 0 }),
    create: () => journalStateFixture(Machine),
  });
}
