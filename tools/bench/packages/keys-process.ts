/** A node or a client of zlayer-coordination on disk, for the scenario `tables`. Its work is the size of a value. */
import { type Keys, KeysClient, startCoordination } from 'zlayer-coordination';
import { runLoad } from '../support/load.ts';
import { serveStore, TIMEOUT_MS } from './store-member.ts';

const KEYS = 10_000;
let calls = 0;

serveStore<Keys, number>({
  async start(options) {
    const keys = await startCoordination(options);
    // The package offers no way to flush its store, so this only applies the committed entries.
    return { api: keys, node: keys.node, flush: () => keys.get('key 0') };
  },
  connect: (endpoints) => new KeysClient({ endpoints, timeoutMs: TIMEOUT_MS }),
  load(keys, bytes, load) {
    const value = Buffer.alloc(bytes, 'x');
    return runLoad(() => keys.put(`key ${calls++ % KEYS}`, value), load);
  },
});
