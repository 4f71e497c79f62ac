/** The service on which the tests follow the runbooks: a ledger with an index, whose deposits have idempotency keys. */
import assert from 'node:assert/strict';
import { appendFileSync, readFileSync } from 'node:fs';
import { appBuilder } from 'zlayer-consensus/app';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';
import { IS_EXHAUSTIVE } from '../support/exhaustive.ts';

export type StateKind = 'tables' | 'memory';

export const STATE_KINDS: readonly StateKind[] = IS_EXHAUSTIVE ? ['tables', 'memory'] : ['tables'];

interface Account {
  name: string;
  balance: bigint;
}

interface Entry {
  number: number;
  account: string;
}

interface Statement {
  readonly accounts: readonly Account[];
  readonly entries: readonly Entry[];
  readonly entriesByAccount: readonly Entry[];
}

/** The calls that a node and a client have for both kinds of state. */
export interface Ledger {
  readonly commands: { deposit(name: string, options: { idempotencyKey: string }): Promise<unknown> };
  readonly queries: { statement(): Promise<Statement> };
}

const DEPOSIT = 400n;

const byName = (one: Account, other: Account): number => (one.name < other.name ? -1 : 1);
const byAccount = (one: Entry, other: Entry): number => (one.account < other.account ? -1 : 1);

/** @param fee What a bad release takes from each deposit. */
export function ledgerOnTables(fee = 0n) {
  const { command, query, effect, define } = tableBuilder({
    accounts: table<Account>().key('name'),
    entries: table<Entry>().key('number').index('account', ['account']),
    scans: table<{ id: number; bytes: Uint8Array }>().key('id'),
  });
  /** It stays pending until the node's working directory has a folder `outbox`. */
  const mail = effect({
    run: async (name: string) => appendFileSync('outbox/sent', `${name}\n`),
    maxAttempts: 1000,
    maxBackoffMs: 500,
  });
  const commands = {
    deposit: command({
      run({ accounts, entries }, name: string) {
        if (!accounts.has({ name })) {
          accounts.insert({ name, balance: 0n });
        }
        accounts.update({ name }, (account) => {
          account.balance += DEPOSIT - fee;
        });
        return entries.insert({ number: entries.count() + 1, account: name }).number;
      },
    }),
    remind: command({ run: (_db, name: string, { emit }) => void emit(mail, name) }),
    /** A failure of the system stops the node, so a file that is missing everywhere stops all of them. */
    settle: command({ run: (_db, file: string) => readFileSync(file, 'utf8') }),
    addScan: command({ run: ({ scans }, id: number) => void scans.insert({ id, bytes: new Uint8Array(2 ** 20) }) }),
    deleteScan: command({ run: ({ scans }, id: number) => scans.delete({ id }) }),
  };
  const statement = query({
    run: ({ accounts, entries }): Statement => ({
      accounts: accounts.range().toArray(),
      entries: entries.range().toArray(),
      entriesByAccount: entries.by.account.range().toArray(),
    }),
  });
  return define({ commands, queries: { statement }, effects: { mail } });
}

function ledgerInMemory(fee: bigint) {
  const { command, query, define } = appBuilder((): { accounts: Map<string, Account>; entries: Entry[] } => ({
    accounts: new Map(),
    entries: [],
  }));
  const deposit = command({
    run({ accounts, entries }, name: string) {
      accounts.set(name, { name, balance: (accounts.get(name)?.balance ?? 0n) + DEPOSIT - fee });
      return entries.push({ number: entries.length + 1, account: name });
    },
  });
  const statement = query({
    run: ({ accounts, entries }): Statement => ({
      accounts: [...accounts.values()].sort(byName),
      entries: [...entries],
      entriesByAccount: entries.toSorted(byAccount),
    }),
  });
  return define({ commands: { deposit }, queries: { statement } });
}

export type LedgerApp = ReturnType<typeof ledgerInMemory>;

export function ledgerApp(kind: StateKind, fee = 0n): LedgerApp {
  // Safe: the tables have the same calls, and some more.
  return kind === 'memory' ? ledgerInMemory(fee) : (ledgerOnTables(fee) as unknown as LedgerApp);
}

/** Makes the one deposit of an account, whose name is also the key. Checks that it is, or was, the ledger's entry `number`. */
export async function deposit({ commands }: Ledger, name: string, number: number): Promise<void> {
  assert.deepEqual(await commands.deposit(name, { idempotencyKey: name }), { ok: true, value: number }, name);
}

/** Repeats the first and the last deposit. Their keys must give the original results. */
export async function retryDeposits(ledger: Ledger, names: readonly string[]): Promise<void> {
  for (const [position, name] of names.entries()) {
    if (position === 0 || position === names.length - 1) {
      await deposit(ledger, name, position + 1);
    }
  }
}

/** Checks that the rows and the index have one deposit for each of these accounts, in this order. It writes nothing. */
export async function checkLedger({ queries }: Ledger, names: readonly string[]): Promise<void> {
  const entries = names.map((account, position) => ({ number: position + 1, account }));
  assert.deepEqual(await queries.statement(), {
    accounts: names.map((name) => ({ name, balance: DEPOSIT })).sort(byName),
    entries,
    entriesByAccount: entries.toSorted(byAccount),
  });
}
