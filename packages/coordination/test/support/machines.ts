/** Runs state machines directly, without a node. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { msgpackCodec } from 'zlayer-consensus';
import type { Codec, Entry } from 'zlayer-consensus/ports';
import { Driven } from '../../../consensus/test/support/driven.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import type { CoordinationStateMachine } from '../../src/state-machine/coordination-state-machine.ts';
import { diskStateMachine } from '../../src/state-machine/disk-state-machine.ts';
import { memoryStateMachine } from '../../src/state-machine/memory-state-machine.ts';

export const codec: Codec<Request, Response> = msgpackCodec<Request, Response>();

const IDENTITY = { nodeId: 1, instanceId: 'log', clusterId: 'log/cluster', clusterName: 'cluster' };

/** The storage of a test machine: creates state machines on it and cleans it up. */
export interface Backend {
  make(): CoordinationStateMachine;
  remove(): void;
}

export const backends = {
  memory: (): Backend => ({ make: memoryStateMachine, remove: () => undefined }),
  disk: (): Backend => {
    const directory = mkdtempSync(join(tmpdir(), 'zlayer-coordination-'));
    return { make: () => diskStateMachine({ directory }), remove: () => rmSync(directory, { recursive: true }) };
  },
};

/** An open state machine and its log position. */
export class Machine {
  readonly state: CoordinationStateMachine;
  readonly #driver: Driven<Request, Response>;
  readonly #backend: Backend;
  #index = 0;

  constructor(backend: Backend) {
    this.#backend = backend;
    this.state = backend.make();
    this.#driver = new Driven(this.state);
  }

  static async open(backend: Backend): Promise<Machine> {
    const machine = new Machine(backend);
    await machine.#driver.open(IDENTITY);
    return machine;
  }

  /** Applies the requests in one call. */
  async apply(...requests: readonly Request[]): Promise<readonly Response[]> {
    const entries = requests.map((request, offset) => entryOf(this.#index + 1 + offset, request));
    this.#index += requests.length;
    const responses = await this.#driver.apply(entries);
    // Safe: none of these requests makes `apply` throw, and there are no blank entries.
    return responses as readonly Response[];
  }

  /** Installs a snapshot of another machine. */
  async copy(other: Machine): Promise<void> {
    const snapshot = await other.#driver.snapshot();
    const { lastApplied, lastTimeMs, membership } = snapshot.applied;
    const meta = { id: 'snapshot', lastLogId: lastApplied, lastTimeMs, membership };
    await this.#driver.restore(meta, snapshot.codecId, snapshot.chunks());
    await snapshot.close();
    this.#index = other.#index;
  }

  async end(): Promise<void> {
    await this.state.close();
    this.#backend.remove();
  }
}

function entryOf(index: number, request: Request): Entry {
  return {
    logId: { term: 1, index },
    count: 1,
    kind: 'normal',
    timeMs: index,
    payload: codec.encodeRequest(request),
    membership: null,
  };
}
