/** A simulated machine: a disk and, unless it has crashed, a process with a node and its workloads. */

import assert from 'node:assert/strict';
import { FailedRequest, type LogIndex, type NodeId } from 'zlayer-consensus';
import type { Command } from 'zlayer-consensus/ports';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { type Coordination, coordinate } from '../../../packages/coordination/src/client/coordination.ts';
import type { Request, Response } from '../../../packages/coordination/src/core/requests.ts';
import type { CoordinationStateMachine } from '../../../packages/coordination/src/state-machine/coordination-state-machine.ts';
import { memoryStateMachine } from '../../../packages/coordination/src/state-machine/memory-state-machine.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { SimDisk } from '../../../packages/testing/src/simulated/disk/sim-disk.ts';
import type { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { SimMachine, type Spawned } from '../../../packages/testing/src/simulated/sim-machine.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import type { Tally } from '../tally.ts';

export const MEMBER_SITUATIONS = [
  'snapshot installed',
  'watch interrupted by a compaction',
  'lock or lease lost by a running process',
  'wait for a permit refused',
  'conditional put rejected',
  'checkpoint of a lease applied',
] as const;

export type MemberSituation = (typeof MEMBER_SITUATIONS)[number];

/** One run of a member's process, after its node has started. */
export interface Incarnation {
  readonly id: NodeId;
  readonly process: SimProcess;
  readonly state: CoordinationStateMachine;
  readonly keys: Coordination;
  readonly situations: Tally<MemberSituation>;
}

export interface MemberDeps {
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  readonly situations: Tally<MemberSituation>;
  readonly peers: readonly string[];
  readonly onApplied: (index: LogIndex, request: Request, response: Response) => void;
  readonly onUp: (incarnation: Incarnation) => void;
  readonly onFailed: (error: unknown) => void;
}

/** Frequent snapshots and fast elections. */
const CONFIG = {
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
  snapshotLogsSinceLast: 200,
  maxInSnapshotLogToKeep: 20,
};
const RETAINED_REVISIONS = 100;

export class Member extends SimMachine {
  readonly #deps: MemberDeps;

  constructor(id: NodeId, deps: MemberDeps) {
    super(id, deps.network, new SimDisk({ random: deps.random.fork('disk'), syncMaxMs: 2 }));
    this.#deps = deps;
  }

  start(): void {
    const random = this.#deps.random.fork(`incarnation-${this.incarnation + 1}`);
    this.#run(this.boot({ rate: random.between(0.97, 1.03) }), random).catch(this.#deps.onFailed);
  }

  /** Never resolves if the process is killed first. */
  async #run({ process, transport, builder }: Spawned, random: SeededRandom): Promise<void> {
    const { peers, situations, onUp } = this.#deps;
    const { id } = this;
    const ports = { clock: process, timers: process, random };
    const state = this.#watched(memoryStateMachine(ports), process);
    const node = await builder<Request, Response>(random)
      .withConfig(CONFIG)
      .buildWith(this.simDisk.openStores(process), state, transport);
    node.raft.runtime.env.events.listen(({ type }) =>
      situations.count('snapshot installed', type === 'snapshot-installed'),
    );
    await node.bootstrapIfNeeded({ peers });
    onUp({
      id,
      process,
      state,
      situations,
      keys: coordinate(node, state, {
        ...ports,
        retainedRevisions: RETAINED_REVISIONS,
        retainedMs: 1000,
        logger: SILENT_LOGGER,
      }),
    });
  }

  #watched(state: CoordinationStateMachine, process: SimProcess): CoordinationStateMachine {
    const apply = state.apply.bind(state);
    const watchedApply: typeof apply = async (commands) => {
      const executed: [LogIndex, Request, Response][] = [];
      let current: Command<Request> | null = null;
      await apply({
        get applied() {
          return commands.applied;
        },
        get clusterVersion() {
          return commands.clusterVersion;
        },
        changedRecords: () => commands.changedRecords(),
        reportDifference: (description) => commands.reportDifference(description),
        next: () => {
          current = commands.next();
          return current;
        },
        respond: (response) => {
          commands.respond(response);
          assert.ok(current !== null && !(response instanceof FailedRequest));
          executed.push([current.context.logId.index, current.request, response]);
        },
      });
      for (const each of executed) {
        if (process.isAlive) {
          this.#deps.onApplied(...each);
        }
      }
    };
    return Object.assign(state, { apply: watchedApply });
  }
}
