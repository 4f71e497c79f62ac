/** What the ledgers of all systems share, and one in memory with the rows of `examples/ledger`. See also `go/ledger.go`. */
import { randomUUID } from 'node:crypto';
import { appBuilder, type NodeApp, reject } from 'zlayer-consensus/app';
import { z } from 'zod';

export interface LedgerSize {
  readonly accounts: number;
  /** The number of entries that each account starts with. */
  readonly entries: number;
}

export interface Account {
  id: string;
  email: string;
  cents: number;
  entryCount: number;
}

export interface Entry {
  account: string;
  number: number;
  atMs: number;
  cents: number;
  balance: number;
  reference: string;
}

interface Transfer {
  from: string;
  to: string;
  cents: number;
  reference: string;
}

export interface Transfers {
  transfer(input: Transfer, options: { idempotencyKey: string }): Promise<{ readonly ok: boolean }>;
}

export const SMALL_LEDGER: LedgerSize = { accounts: 1000, entries: 0 };
export const FIRST_CENTS = 1e9;

/** Once that many idempotency keys are stored, each new one evicts the oldest. */
export const MAX_KEYS = 50_000;

const name = z.string().min(1).max(100);
const TRANSFER = z.object({ from: name, to: name, cents: z.int().min(1).max(1e9), reference: name });

export function accountId(number: number): string {
  return `account-${number}`;
}

/** Makes a transfer between two different accounts, with a new idempotency key. */
export async function transferAtRandom(commands: Transfers, { accounts }: LedgerSize): Promise<void> {
  const from = Math.floor(Math.random() * accounts);
  const to = (from + 1 + Math.floor(Math.random() * (accounts - 1))) % accounts;
  const input = { from: accountId(from), to: accountId(to), cents: 5, reference: 'rent' };
  const result = await commands.transfer(input, { idempotencyKey: randomUUID() });
  if (!result.ok) {
    throw new Error(`a transfer was rejected with ${JSON.stringify(result)}`);
  }
}

const { command, define } = appBuilder(() => ({
  accounts: new Map<string, Account>(),
  entries: new Map<string, Entry>(),
}));

function post(entries: Map<string, Entry>, account: Account, cents: number, reference: string): number {
  account.cents += cents;
  account.entryCount += 1;
  const { id, entryCount: number, cents: balance } = account;
  entries.set(`${id}/${number}`, { account: id, number, atMs: Date.now(), cents, balance, reference });
  return balance;
}

const open = command({
  input: name,
  run: ({ accounts }, id) =>
    void accounts.set(id, { id, email: `${id}@example.com`, cents: FIRST_CENTS, entryCount: 0 }),
});
const transfer = command({
  input: TRANSFER,
  run({ accounts, entries }, { from, to, cents, reference }) {
    const [payer, payee] = [accounts.get(from), accounts.get(to)];
    if (payer === undefined || payee === undefined) {
      return reject({ code: 'NO_ACCOUNT' });
    }
    if (payer.cents < cents) {
      return reject({ code: 'INSUFFICIENT_FUNDS' });
    }
    post(entries, payee, cents, reference);
    return post(entries, payer, -cents, reference);
  },
});

export const ledgerInMemory: NodeApp<
  unknown,
  { readonly commands: Transfers & { open(id: string): Promise<unknown> } }
> = define({ commands: { open, transfer }, maxKeys: MAX_KEYS });
