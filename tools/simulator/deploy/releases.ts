/** The releases of a small billing application, as an `apply` function and as typed commands. */

import { MemStateMachine } from '../../../packages/consensus/src/adapters/storage/memory/mem-state-machine.ts';
import { appBuilder } from '../../../packages/consensus/src/app/builder.ts';
import { StorageError } from '../../../packages/consensus/src/base/errors.ts';
import type { Migrations } from '../../../packages/consensus/src/base/migrations.ts';
import type { ApplyContext } from '../../../packages/consensus/src/base/ports/apply-function.ts';
import type { StateMachine } from '../../../packages/consensus/src/base/ports/state-machine.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';

export interface Release {
  /** Releases with different fees are incompatible. */
  readonly fee: number;
  /** The highest request version. Each version adds 1 to the fee, which is a compatible change. */
  readonly maxVersion: number;
  /**
   * Selects among ways to write the same program: with or without a shared constant, with another order of properties,
   * and with other errors and responses.
   */
  readonly style: number;
  /** If true, the migration to `maxVersion` erases all payments, and then throws. */
  readonly hasFaultyMigration?: boolean;
}

export interface Ledger {
  /** The fee that each payment was charged. */
  readonly payments: Map<number, { readonly fee: number; readonly roles: readonly string[] }>;
}

/** One process's instance of a release. */
export interface Billing {
  readonly stateMachine: StateMachine<unknown, unknown, Ledger>;
  /** Returns a function that makes a payment, and resolves with its fee; with `null` if it was declined. */
  attach(node: ConsensusNode<unknown, unknown>): (id: number) => Promise<number | null>;
}

/** Called whenever a payment is charged, also during a replay. */
export type OnCharge = (id: number, fee: number, index: number) => void;

const ROLES = Object.freeze(['reader']);

/** Every payment with an ID that is a multiple of this is declined. */
const DECLINED_EVERY = 5;

const initialState = (): Ledger => ({ payments: new Map() });

const { command, define } = appBuilder(initialState);

export function billing(release: Release, isApp: boolean, process: SimProcess, onCharge: OnCharge): Billing {
  const { style, maxVersion } = release;
  const host = { clock: process, timers: process };
  const versions = { min: 1, max: maxVersion };
  const migrations = migrationsOf(release);
  const run = ({ payments }: Ledger, id: number, { version, logId }: ApplyContext): { fee: number } => {
    if (id % DECLINED_EVERY === 0) {
      throw Object.assign(new Error(`declined, in style ${style}`), { hint: `style ${style}` });
    }
    const fee = release.fee + version;
    payments.set(id, style % 2 === 0 ? { fee, roles: ROLES } : { roles: [...ROLES], fee });
    onCharge(id, fee, logId.index);
    return { fee, ...(style > 1 && { style }) };
  };
  if (!isApp) {
    return {
      stateMachine: new MemStateMachine({ initialState, apply: run, versions, migrations, ...host }),
      attach(node) {
        const session = node.session();
        return (id) => feeOf(id % 2 === 0 ? node.propose(id) : session.propose(id));
      },
    };
  }
  const { stateMachine, attach } = define({ commands: { pay: command({ run }) }, versions, migrations }).instantiate(
    host,
  );
  return {
    stateMachine,
    attach(node) {
      const { commands } = attach(node);
      return (id) =>
        feeOf(commands.pay(id, id % 2 === 0 ? {} : { idempotencyKey: String(id) }).then(({ value }) => value));
    },
  };
}

/** The other migrations change nothing. A faulty one that runs again in the same process stops it. */
function migrationsOf({ maxVersion, hasFaultyMigration }: Release): Migrations<Ledger> {
  let hasFailed = false;
  const faulty = ({ payments }: Ledger): never => {
    const error = hasFailed ? new StorageError('a migration that has failed was run again') : new Error('a bad row');
    hasFailed = true;
    payments.clear();
    throw error;
  };
  const versions = Array.from({ length: maxVersion - 1 }, (_, at) => at + 2);
  return Object.fromEntries(
    versions.map((version) => [
      version,
      hasFaultyMigration === true && version === maxVersion ? faulty : () => undefined,
    ]),
  );
}

async function feeOf(response: Promise<unknown>): Promise<number | null> {
  try {
    // Safe: every release responds with the fee.
    return Object(await response)['fee'] as number;
  } catch (error) {
    if (Object(error).code === 'APPLY_FAILED') {
      return null;
    }
    throw error;
  }
}
