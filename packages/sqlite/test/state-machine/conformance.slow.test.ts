import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { runSuite, stateMachineSuite } from 'zlayer-consensus-testing/conformance';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import { NumberMachine } from './number-machine.ts';

describe('SqliteStateMachine', () => {
  runSuite(
    stateMachineSuite<number, ApplyOutcome>({
      persistent: true,
      codec: msgpackCodec(),
      makeRequest: (number) => number,
      makeFailingRequest: null,
      manyRequests: 1000,
      create: () => {
        const directory = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-'));
        let machine: NumberMachine;
        return {
          make: () => {
            machine = new NumberMachine(join(directory, 'db'));
            return machine;
          },
          readState: () => machine.readNumbers(),
          remove: () => rmSync(directory, { recursive: true }),
        };
      },
    }),
    test,
  );
});
