import { reject } from 'zlayer-consensus/app';
import { type Database, table, tableBuilder } from 'zlayer-consensus-lmdb';
import { z } from 'zod';

interface Account {
  id: string;
  email: string;
  cents: number;
  entryCount: number;
}
interface Entry {
  account: string;
  number: number;
  atMs: number; // a Date or a bigint can be stored, but cannot be part of a key or an index
  cents: number;
  balance: number;
  reference: string;
}

const tables = {
  accounts: table<Account>().key('id').unique('email', ['email']),
  entries: table<Entry>().key('account', 'number'),
};
const { command, query, define } = tableBuilder(tables);

const name = z.string().min(1).max(100);
const cents = z.int().min(1).max(1e9);
const NO_ACCOUNT = { code: 'NO_ACCOUNT', status: 404 } as const;

function post(db: Database<typeof tables>, id: string, cents: number, reference: string) {
  const { cents: balance, entryCount: number } = db.accounts.update({ id }, (account) => {
    account.cents += cents;
    account.entryCount += 1;
  });
  return db.entries.insert({ account: id, number, atMs: Date.now(), cents, balance, reference });
}

const open = command({
  input: z.object({ id: name, email: z.email().max(100) }),
  run: (db, account) => db.accounts.insert({ ...account, cents: 0, entryCount: 0 }),
});
const deposit = command({
  input: z.object({ to: name, cents, reference: name }),
  run(db, { to, cents, reference }) {
    if (!db.accounts.has({ id: to })) return reject(NO_ACCOUNT);
    return post(db, to, cents, reference).balance;
  },
});
const transfer = command({
  input: z.object({ from: name, to: name, cents, reference: name }),
  run(db, { from, to, cents, reference }) {
    const payer = db.accounts.get({ id: from });
    if (payer === undefined || !db.accounts.has({ id: to })) return reject(NO_ACCOUNT);
    if (payer.cents < cents) return reject({ code: 'INSUFFICIENT_FUNDS', cents: payer.cents });
    post(db, to, cents, reference);
    return post(db, from, -cents, reference).balance;
  },
});

const accountOf = query({
  input: name,
  run: (db, email) => db.accounts.by.email.get({ email }) ?? reject(NO_ACCOUNT),
});
const statement = query({
  input: z.object({ account: name, limit: z.coerce.number().max(100).default(20), cursor: z.string().optional() }),
  run: (db, { account, limit, cursor }) => db.entries.page({ prefix: { account }, reverse: true, limit, cursor }),
});

export const app = define({
  commands: { open, deposit, transfer },
  queries: { accountOf, statement },
});
