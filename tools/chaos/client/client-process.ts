/** The process that runs all clients of the `keys` workload. */

import { serveRpc } from '../../shared/rpc.ts';
import { monotonicMs } from '../support/monotonic.ts';
import { Clients } from './clients.ts';
import { HistoryFile } from './history-file.ts';
import type { ClientCommands, ClientTarget } from './protocol.ts';

const targets = new Map<number, ClientTarget>();
let clients: Clients | null = null;
let history: HistoryFile | null = null;

function working(): Clients {
  if (clients === null) {
    throw new Error('the clients were not started');
  }
  return clients;
}

serveRpc<ClientCommands>({
  async start(setup) {
    const originMs = monotonicMs();
    history = new HistoryFile(setup.historyFile, () => monotonicMs() - originMs);
    clients = new Clients(setup, history, targets);
    return { originMs };
  },
  async target(target) {
    targets.set(target.slot, target);
    return null;
  },
  counts: async () => working().counts,
  async stop() {
    await working().stop();
    history?.flush();
    return working().counts;
  },
  async 'read-all'({ slot }) {
    const result = await working().readAll(slot);
    history?.flush();
    return result;
  },
});
