/** State machines without a node around them. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Codec, type Entry, msgpackCodec } from 'zlayer-consensus';
import type { Request, Response } from '../../src/core/requests.ts';
import { diskStateMachine } from '../../src/disk/disk-state-machine.ts';
import { memoryStateMachine } from '../../src/memory/memory-state-machine.ts';
import type { CoordinationStateMachine } from '../../src/state-machine/coordination-state-machine.ts';

export const codec: Codec<Request, Response> = msgpackCodec<Request, Response>();

const IDENTITY = { nodeId: 1, instanceId: 'log', clusterId: 'log/cluster', clusterName: 'cluster' };

/** Where a machine keeps its state, and what makes machines there. */
export interface Home {
  make(): CoordinationStateMachine;
  remove(): void;
}

export const homes = {
  memory: (): Home => ({ make: memoryStateMachine, remove: () => undefined }),
  disk: (): Home => {
    const directory = mkdtempSync(join(tmpdir(), 'zlayer-coordination-'));
    return { make: () => diskStateMachine({ directory }), remove: () => rmSync(directory, { recursive: true }) };
  },
};

/** An open machine, and the log that it applies. */
export class Machine {
  readonly state: CoordinationStateMachine;
  readonly #home: Home;
  #index = 0;

  constructor(home: Home) {
    this.#home = home;
    this.state = home.make();
  }

  static async open(home: Home): Promise<Machine> {
    const machine = new Machine(home);
    await machine.state.open(codec, IDENTITY);
    return machine;
  }

  /** Applies the requests in one call. */
  async apply(...requests: readonly Request[]): Promise<readonly Response[]> {
    const entries = requests.map((request, offset) => entryOf(this.#index + 1 + offset, request));
    this.#index += requests.length;
    const responses = await this.state.apply(entries);
    // A cast: no request of these makes `apply` throw, and none of the entries is blank.
    return responses as readonly Response[];
  }

  /** Installs a snapshot of another machine. */
  async copy(other: Machine): Promise<void> {
    const snapshot = await other.state.snapshot();
    const { lastApplied, lastTimeMs, membership } = snapshot.applied;
    const meta = { id: 'snapshot', lastLogId: lastApplied, lastTimeMs, membership };
    await this.state.restore(meta, snapshot.codecId, snapshot.chunks());
    await snapshot.close();
    this.#index = other.#index;
  }

  async end(): Promise<void> {
    await this.state.close();
    this.#home.remove();
  }
}

function entryOf(index: number, request: Request): Entry {
  return {
    logId: { term: 1, index },
    kind: 'normal',
    timeMs: index,
    payload: codec.encodeRequest(request),
    membership: null,
  };
}
