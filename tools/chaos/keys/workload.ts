import { keyValueModel } from 'zlayer-consensus-testing/linearizability';
import { Clients } from '../client/clients.ts';
import { checkModel } from '../run/check-history.ts';
import { readDigests } from '../run/state-checks.ts';
import type { Workload } from '../workload.ts';
import { type KeyInput, KeyOperations, type KeyOutput } from './operations.ts';

export const workload: Workload<KeyInput, KeyOutput> = {
  startClients: (setup, history, targets) => new Clients(setup, history, targets, new KeyOperations(setup.seed)),
  checkHistory: (operations, limits) => checkModel(operations, keyValueModel(), limits),
  readReplicas: readDigests,
};
