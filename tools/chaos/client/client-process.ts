/** The process that runs all clients. */

import { serveRpc } from '../../shared/rpc.ts';
import { monotonicMs } from '../support/monotonic.ts';
import { loadWorkload } from '../workload.ts';
import { HistoryFile } from './history-file.ts';
import type { ClientCommands, ClientTarget, RunningClients } from './protocol.ts';

const targets = new Map<number, ClientTarget>();
let clients: RunningClients | null = null;
let history: HistoryFile | null = null;

function working(): RunningClients {
  if (clients === null) {
    throw new Error('the clients were not started');
  }
  return clients;
}

serveRpc<ClientCommands>({
  async start(setup) {
    const workload = await loadWorkload(setup.workload);
    const originMs = monotonicMs();
    history = new HistoryFile(setup.historyFile, () => monotonicMs() - originMs);
    clients = workload.startClients(setup, history, targets);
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
