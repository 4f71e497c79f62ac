/** The process that runs all clients of the `locks` workload. */

import { serveRpc } from '../../shared/rpc.ts';
import { HistoryFile } from '../client/history-file.ts';
import type { ClientCommands } from '../client/protocol.ts';
import { monotonicMs } from '../support/monotonic.ts';
import { LockClients } from './lock-clients.ts';
import type { LockInput } from './lock-history.ts';

let clients: LockClients | null = null;
let history: HistoryFile<LockInput, null> | null = null;

function working(): LockClients {
  if (clients === null) {
    throw new Error('the clients were not started');
  }
  return clients;
}

serveRpc<ClientCommands>({
  async start(setup) {
    const originMs = monotonicMs();
    history = new HistoryFile(setup.historyFile, () => monotonicMs() - originMs);
    clients = new LockClients(setup, history);
    return { originMs };
  },
  // Lock clients discover the nodes themselves.
  target: async () => null,
  counts: async () => working().counts,
  async stop() {
    await working().stop();
    history?.flush();
    return working().counts;
  },
  async 'read-all'() {
    const problem = await working().catchUp();
    history?.flush();
    return { lists: 1, problem };
  },
});
