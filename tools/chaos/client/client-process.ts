/** The process that runs all clients of the `keys` workload. */
import { type ClientCommands, type ClientTarget } from './client-commands.ts';
import { Clients } from './clients.ts';
import { HistoryFile } from './history-file.ts';
import { monotonicMs } from '../support/monotonic.ts';
import { serveRpc } from '../../shared/rpc.ts';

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
    targets.set(target.place, target);
    return null;
  },
  counts: async () => working().counts,
  async stop() {
    await working().stop();
    history?.flush();
    return working().counts;
  },
  async 'read-all'({ place }) {
    const result = await working().readAll(place);
    history?.flush();
    return result;
  },
});
