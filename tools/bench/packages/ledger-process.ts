/** A node of `examples/ledger`, for the scenario `ledger`. */
import { type LedgerSize, transferAtRandom } from '../peers/ledger.ts';
import { runLoad } from '../support/load.ts';
import { importLedger, type LedgerApi } from './ledger-app.ts';
import { serveStore, startTables } from './store-member.ts';

export interface LedgerWork extends LedgerSize {
  /** If set, each call adds this many accounts instead of making a transfer. */
  readonly fillCount?: number;
}

const app = await importLedger();
let filledCount = 0;

function fill(commands: LedgerApi['commands'], count: number, entries: number): Promise<unknown> {
  const first = filledCount;
  filledCount += count;
  return commands.fill({ first, count, entries });
}

serveStore<LedgerApi, LedgerWork>({
  start: (options) => startTables(app, options),
  load: ({ commands }, { fillCount, ...size }, load) =>
    runLoad(
      () => (fillCount === undefined ? transferAtRandom(commands, size) : fill(commands, fillCount, size.entries)),
      load,
    ),
});
