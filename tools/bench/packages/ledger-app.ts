/**
 * Loads `examples/ledger/app.ts` with two additions to its definition: `maxKeys`, and a command that adds accounts in bulk.
 * The example exports only the finished application, so this module takes the place of the package that it imports.
 */
import { registerHooks } from 'node:module';
import type { NodeApp } from 'zlayer-consensus/app';
import * as lmdb from 'zlayer-consensus-lmdb';
import { type Account, accountId, type Entry, FIRST_CENTS, MAX_KEYS, type Transfers } from '../peers/ledger.ts';

interface Accounts {
  readonly first: number;
  readonly count: number;
  readonly entries: number;
}

export interface LedgerApi {
  readonly commands: Transfers & { fill(accounts: Accounts): Promise<unknown> };
}

type Tables = {
  readonly accounts: lmdb.TableDeclaration<Account, ['id'], Record<never, never>>;
  readonly entries: lmdb.TableDeclaration<Entry, ['account', 'number'], Record<never, never>>;
};

export const table: typeof lmdb.table = lmdb.table;

export function tableBuilder(tables: Tables): object {
  const builder = lmdb.tableBuilder(tables);
  const fill = builder.command({
    run(db, { first, count, entries }: Accounts, { timeMs: atMs }) {
      for (let at = first; at < first + count; at += 1) {
        const id = accountId(at);
        db.accounts.insert({ id, email: `${id}@example.com`, cents: FIRST_CENTS, entryCount: entries });
        for (let number = 1; number <= entries; number += 1) {
          db.entries.insert({ account: id, number, atMs, cents: 0, balance: FIRST_CENTS, reference: 'opening' });
        }
      }
    },
  });
  const define = (definition: { readonly commands: object }): object =>
    builder.define({ ...definition, commands: { ...definition.commands, fill }, maxKeys: MAX_KEYS });
  return { ...builder, define };
}

export async function importLedger(): Promise<NodeApp<unknown, LedgerApi>> {
  const example = import.meta.resolve('../../../examples/ledger/app.ts');
  registerHooks({
    resolve(specifier, context, next) {
      const isReplaced = context.parentURL === example && specifier === 'zlayer-consensus-lmdb';
      return next(isReplaced ? import.meta.url : specifier, context);
    },
  });
  const { app } = await import(example);
  return app;
}
