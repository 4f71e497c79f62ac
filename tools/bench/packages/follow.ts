/** Measures how the cost of a change grows with the size of a followed prefix. */

import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { type Keys, KeysClient, startCoordination } from 'zlayer-coordination';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { makeScratch } from '../support/disk.ts';
import { loadFigure, plainFigure } from '../support/figure.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';
import { alternate, runLength, type Scenario } from '../support/scenario.ts';

const KEY_COUNTS = [200, 20_000];
const KEYS_PER_TRANSACTION = 100;
const VALUE = 'v'.repeat(100);
/** Each result is a new array, so a large prefix costs a little more. Reading it again would cost 100 times as much. */
const GROWTH_MAX = 2;

async function fill(keys: Keys, keyCount: number): Promise<void> {
  for (let from = 0; from < keyCount; from += KEYS_PER_TRANSACTION) {
    const success = Array.from(
      { length: KEYS_PER_TRANSACTION },
      (_, index) => ({ type: 'put', key: `${keyCount}/${from + index}`, value: VALUE }) as const,
    );
    await keys.txn({ compare: [], success, failure: [] });
  }
}

/** Changes one key at a time, and waits until the reader has the result. */
async function followChanges(writer: Keys, reader: Keys, prefix: string, load: LoadOptions): Promise<LoadResult> {
  const results = reader.follow(prefix);
  try {
    await results.next();
    return await runLoad(() => Promise.all([results.next(), writer.put(`${prefix}0`, VALUE)]), load);
  } finally {
    await results.return();
  }
}

export const follow: Scenario = {
  name: 'follow',
  title: 'changes of a prefix that a client follows; one durable node and the client share a process',
  async *measure(settings) {
    const [[address = ''], { directory, remove }] = [await freeAddresses(1), await makeScratch()];
    await using cleanup = new AsyncDisposableStack();
    cleanup.defer(remove);
    await using node = await startCoordination({ id: 1, address, peers: [address], directory, logger: SILENT_LOGGER });
    await using client = new KeysClient({ endpoints: [address] });
    for (const keyCount of KEY_COUNTS) {
      await fill(node, keyCount);
    }
    const load = { inFlight: 1, length: runLength(settings) };
    const runs = await alternate(KEY_COUNTS, settings.repeats + 1, (keyCount) =>
      followChanges(node, client, `${keyCount}/`, load),
    );
    // The first round is a warm-up.
    const figures = runs.map((rounds, at) => loadFigure(`${KEY_COUNTS[at]} keys`, rounds.slice(1)));
    yield* figures;
    const [smallUs = [], largeUs = []] = figures.map(({ cpuUsPerOperation }) => cpuUsPerOperation);
    const ratios = largeUs.map((cpuUs, round) => cpuUs / (smallUs[round] ?? 0));
    yield plainFigure('CPU time per change, large / small prefix', 'x', ratios, { atMost: GROWTH_MAX });
  },
};
