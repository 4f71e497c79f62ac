// wallet.ts
import { type CommandContext, isRejection, reject } from 'zlayer-consensus/app';
import { type Database, type ReadDatabase, table, tableBuilder } from 'zlayer-consensus-lmdb';
import { z } from 'zod';

type Role = 'reader' | 'admin';
const tables = {
  wallets: table<{ id: string; cents: number }>().key('id'),
  roles: table<{ user: string; role: Role }>().key('user'),
  audit: table<{ index: number; atMs: number; caller: string; action: string; body: unknown }>().key('index'),
};
const { command, query, define } = tableBuilder(tables);

function admit(db: ReadDatabase<typeof tables>, caller: string, needed: Role) {
  const role = db.roles.get({ user: caller })?.role;
  return role === needed || role === 'admin' ? role : reject({ code: 'FORBIDDEN', status: 403, needed });
}

function adminCommand<Input, Given, Result>(
  action: string,
  body: z.ZodType<Input, Given>,
  run: (db: Database<typeof tables>, body: Input, context: CommandContext) => Result,
) {
  return command({
    input: z.object({ caller: z.string(), body }),
    run(db, { caller, body }, context) {
      const role = admit(db, caller, 'admin');
      if (isRejection(role)) return role;
      // If `run` rejects, this entry is rolled back with its other changes.
      db.audit.insert({ index: context.logId.index, atMs: context.timeMs, caller, action, body });
      return run(db, body, context);
    },
  });
}

function guardedQuery<Result>(needed: Role, run: (db: ReadDatabase<typeof tables>) => Result) {
  return query({
    run(db, caller: string) {
      const role = admit(db, caller, needed);
      return isRejection(role) ? role : run(db);
    },
  });
}

const book = adminCommand('book', z.object({ cents: z.int() }), (db, { cents }) => {
  const wallet = db.wallets.update({ id: 'main' }, (row) => {
    row.cents += cents;
  });
  return wallet.cents < 0 ? reject({ code: 'OVERDRAWN', status: 409 }) : wallet.cents;
});
const grant = adminCommand('grant', z.object({ user: z.string(), role: z.enum(['reader', 'admin']) }), (db, body) => {
  db.roles.delete({ user: body.user });
  db.roles.insert(body);
});
export const app = define({
  commands: { book, grant },
  queries: {
    cents: guardedQuery('reader', (db) => db.wallets.get({ id: 'main' })?.cents),
    audit: guardedQuery('admin', (db) => db.audit.page({ reverse: true, limit: 100 }).items),
  },
  // Tables begin empty. With `min: 2`, a new cluster takes no command before this migration has run.
  versions: { min: 2, max: 2 },
  migrations: {
    2(db) {
      db.roles.insert({ user: 'root', role: 'admin' });
      db.wallets.insert({ id: 'main', cents: 0 });
    },
  },
});
