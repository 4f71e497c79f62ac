/** The transfer of a ledger, on each store of typed commands. `go/ledger.go` does the same work. */
import { join } from 'node:path';
import { type App, appBuilder, type Command, reject } from 'zlayer-consensus/app';
import { lmdbApp, type StateReadTransaction, type StateTransaction, table, tableBuilder } from 'zlayer-consensus-lmdb';
import { z } from 'zod';

interface Account {
  id: string;
  cents: number;
}

export const ACCOUNT_IDS: readonly string[] = Array.from({ length: 1000 }, (_, number) => `account-${number}`);

const FIRST_CENTS = 1e9;
const NO_ACCOUNT = { code: 'NO_ACCOUNT' } as const;
const INSUFFICIENT_FUNDS = { code: 'INSUFFICIENT_FUNDS' } as const;

/** Once that many keys are stored, each new one evicts the oldest, so the state stops growing. */
const maxKeys = 50_000;

const name = z.string().min(1).max(100);
const input = z.object({ from: name, to: name, cents: z.int().min(1).max(1e9) });

function inMemory() {
  const { command, define } = appBuilder(() => new Map<string, Account>());
  const open = command({ input: name, run: (accounts, id) => void accounts.set(id, { id, cents: FIRST_CENTS }) });
  const transfer = command({
    input,
    run(accounts, { from, to, cents }) {
      const [payer, payee] = [accounts.get(from), accounts.get(to)];
      if (payer === undefined || payee === undefined) {
        return reject(NO_ACCOUNT);
      }
      if (payer.cents < cents) {
        return reject(INSUFFICIENT_FUNDS);
      }
      payee.cents += cents;
      payer.cents -= cents;
      return payer.cents;
    },
  });
  return define({ commands: { open, transfer }, maxKeys });
}

function onDeclaredTables() {
  const { command, define } = tableBuilder({ accounts: table<Account>().key('id') });
  const open = command({ input: name, run: ({ accounts }, id) => void accounts.insert({ id, cents: FIRST_CENTS }) });
  const transfer = command({
    input,
    run({ accounts }, { from, to, cents }) {
      const payer = accounts.get({ id: from });
      if (payer === undefined || !accounts.has({ id: to })) {
        return reject(NO_ACCOUNT);
      }
      if (payer.cents < cents) {
        return reject(INSUFFICIENT_FUNDS);
      }
      accounts.update({ id: to }, (account) => {
        account.cents += cents;
      });
      return accounts.update({ id: from }, (account) => {
        account.cents -= cents;
      }).cents;
    },
  });
  return define({ commands: { open, transfer }, maxKeys });
}

function onHandKeptRows(directory: string) {
  const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const accountsOf = (state: StateTransaction) => state.table<string, Account>('accounts');
  const open = command({ input: name, run: (state, id) => void accountsOf(state).put(id, { id, cents: FIRST_CENTS }) });
  const transfer = command({
    input,
    run(state, { from, to, cents }) {
      const accounts = accountsOf(state);
      const [payer, payee] = [accounts.get(from), accounts.get(to)];
      if (payer === undefined || payee === undefined) {
        return reject(NO_ACCOUNT);
      }
      if (payer.cents < cents) {
        return reject(INSUFFICIENT_FUNDS);
      }
      accounts.put(to, { ...payee, cents: payee.cents + cents });
      accounts.put(from, { ...payer, cents: payer.cents - cents });
      return payer.cents - cents;
    },
  });
  return lmdbApp(define({ commands: { open, transfer }, maxKeys }), { directory: join(directory, 'state') });
}

export type LedgerStore = 'in memory' | 'declared tables' | 'hand-kept rows';

/** The applications differ in their state, and have the same commands. */
export type LedgerApp = App<unknown, { open: Call<string, void>; transfer: Call<Transfer, number> }, object>;

type Call<Input, Returned> = Command<unknown, Input, Input, Returned>;

interface Transfer {
  from: string;
  to: string;
  cents: number;
}

export function ledgerApp(store: LedgerStore, directory: string): LedgerApp {
  const apps = { 'in memory': inMemory, 'declared tables': onDeclaredTables, 'hand-kept rows': onHandKeptRows };
  // Safe: only the commands are called.
  return apps[store](directory) as LedgerApp;
}
