/**
 * The part of the workload whose commands change the state and then fail. Each successful transfer seals the accounts
 * with a description of them, and each later one checks that seal. A failure that leaves a trace therefore shows on any
 * node, whether it has kept running, replayed its log or restored a snapshot.
 */

import { type Rejection, reject } from '../../../packages/consensus/src/app/result.ts';
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';

/** Enough for a snapshot to guard the `Map`, and for the journal to keep the order of its keys. */
const ACCOUNT_COUNT = 64;

const ENDINGS = ['succeeds', 'rejects', 'throws', 'succeeds', 'throws'] as const;

/** The name of an error. Unlike its message, the name is stored for a retry that reaches a restarted node. */
const FAILURE = 'PlannedFailure';

export interface Ledger {
  /** Ordered by the time of the last debit. */
  readonly accounts: Map<number, { cents: number; readonly debits: { readonly index: number }[] }>;
  seal: string;
}

export interface Transfer {
  readonly from: number;
  readonly to: number;
  readonly ending: (typeof ENDINGS)[number];
}

export function newLedger(): Ledger {
  const accounts = new Map(Array.from({ length: ACCOUNT_COUNT }, (_, id) => [id, { cents: 100, debits: [] }]));
  return { accounts, seal: sealOf(accounts) };
}

function sealOf(accounts: Ledger['accounts']): string {
  const changed = Array.from(accounts, ([id, { cents, debits }]) =>
    cents === 100 && debits.length === 0 ? id : `${id}:${cents}:${debits.map(({ index }) => index)}`,
  );
  return changed.join(' ');
}

/** Derives a transfer from the number of its call. */
export function transferOf(number: number): Transfer {
  const ending = ENDINGS[number % ENDINGS.length] ?? 'succeeds';
  return { from: (number * 7) % ACCOUNT_COUNT, to: (number * 11) % ACCOUNT_COUNT, ending };
}

export function applyTransfer(
  ledger: Ledger,
  { from, to, ending }: Transfer,
  index: number,
  onViolation: (property: string, message: string) => void,
): Rejection | undefined {
  const { accounts } = ledger;
  const [payer, payee, seal] = [accounts.get(from), accounts.get(to), sealOf(accounts)];
  if (seal !== ledger.seal || payer === undefined || payee === undefined) {
    onViolation('a failed command changes nothing', `at entry ${index}, '${ledger.seal}' has become '${seal}'`);
    return undefined;
  }
  payer.cents -= 1;
  payer.debits.splice(0, payer.debits.length - 1);
  payer.debits.push({ index });
  accounts.delete(from);
  accounts.set(from, payer);
  if (ending === 'throws') {
    throw Object.assign(new Error('the transfer fails on purpose'), { name: FAILURE });
  }
  if (ending === 'rejects') {
    return reject({ code: 'REFUSED' });
  }
  payee.cents += 1;
  ledger.seal = sealOf(accounts);
  return undefined;
}

/** Catches the error of a transfer that has thrown on purpose, and was rolled back. */
export function ignorePlannedFailure(error: unknown): void {
  const isPlanned = ConsensusError.is(error) && error.code === 'APPLY_FAILED' && error.thrown.name === FAILURE;
  if (!isPlanned || !error.isUndone) {
    throw error;
  }
}
