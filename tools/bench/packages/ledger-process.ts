/** A node of `examples/ledger`, for the scenario `ledger`. */
import type { AppNode } from 'zlayer-consensus/app';
import { type LedgerSize, transferAtRandom } from '../peers/ledger.ts';
import { runLoad } from '../support/load.ts';
import { type Accounts, importLedger } from './ledger-app.ts';
import { serveStore, startTables } from './store-member.ts';

export interface LedgerWork extends LedgerSize {
  /** If set, each call adds this many accounts instead of making a transfer. */
  readonly fillCount?: number;
}

type Commands = AppNode<typeof app>['commands'];

const app = await importLedger();
let filledCount = 0;

function fill(commands: Commands, count: number, entries: number): Promise<unknown> {
  const first = filledCount;
  filledCount += count;
  // Safe: `importLedger` adds this command.
  return (commands as Commands & { fill(input: Accounts): Promise<unknown> }).fill({ first, count, entries });
}

serveStore<{ readonly commands: Commands }, LedgerWork>({
  start: (options) => startTables(app, options),
  load: ({ commands }, { fillCount, ...size }, load) =>
    runLoad(
      () => (fillCount === undefined ? transferAtRandom(commands, size) : fill(commands, fillCount, size.entries)),
      load,
    ),
});
