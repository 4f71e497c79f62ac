/**
 * Detects that the shared log is an older copy, as after a virtual machine was reverted. A single node learns that from
 * its leader, but a hibernating group has none. Each host therefore records the end of its log in the catalogue.
 */

import type { LogIndex } from 'zlayer-consensus';
import type { Replicas, Runtime, SharedLog } from 'zlayer-consensus/internal/host';
import type { Catalogue } from './catalogue.ts';
import type { Repair } from './repair.ts';

export interface LogLossDeps {
  readonly node: Runtime;
  readonly log: SharedLog;
  readonly catalogue: Catalogue;
  readonly replicas: Replicas;
  readonly repair: Repair;
}

/** The least time between two records of a host, in units of `electionTimeoutMinMs`. */
const RECORD_TIMEOUTS = 10;

export class LogLoss {
  readonly #deps: LogLossDeps;
  /** The highest end that this process has found on disk, has recorded, or has marked as lost. */
  #knownEnd: LogIndex;
  #recordDueMs = Number.NEGATIVE_INFINITY;

  constructor(deps: LogLossDeps) {
    this.#deps = deps;
    this.#knownEnd = deps.log.openedIndex;
  }

  /** Makes all replicas suspect if the local copy of the catalogue shows that the log has lost writes. */
  async check(): Promise<void> {
    const { node, log, replicas, repair } = this.#deps;
    const { nodeId, clock, config, logger } = node.context;
    const recordedEnd = this.#recordedEnd;
    if (recordedEnd <= this.#knownEnd) {
      return;
    }
    const problem = `the shared log is an older copy, or has lost writes: it ends at ${this.#knownEnd}, not ${recordedEnd}`;
    logger.warn({ nodeId }, `${problem}; its replicas will be repaired from the other hosts`);
    this.#knownEnd = recordedEnd;
    // The log's own bound of the terms was rolled back too. As in a restore, the time in ms exceeds every term.
    const marking = log.markRolledBack({ term: Math.ceil(clock.wallMs()), promiseMs: config.electionTimeoutMinMs });
    repair.restart();
    const running = [...replicas.awake.keys(), ...replicas.starting];
    await Promise.all([marking, ...running.map((group) => replicas.whileStopped(group))]);
  }

  /** Records the end of the log in the catalogue, if it has changed and the previous record is old enough. */
  async recordEnd(): Promise<void> {
    const { node, log, catalogue } = this.#deps;
    const { nodeId, clock, config } = node.context;
    if (!catalogue.isRegistered || !catalogue.isMember(nodeId) || clock.nowMs() < this.#recordDueMs) {
      return;
    }
    const logEnd = await log.durableIndex();
    if (logEnd !== this.#recordedEnd) {
      // A process that was reverted together with its memory does not register again.
      await catalogue.sync(catalogue.newDeadline());
      await this.check();
      this.#knownEnd = Math.max(this.#knownEnd, logEnd);
      await catalogue.write({ type: 'log-end', host: nodeId, storeId: log.instanceId, logEnd });
      this.#recordDueMs = clock.nowMs() + RECORD_TIMEOUTS * config.electionTimeoutMinMs;
    }
  }

  get #recordedEnd(): LogIndex {
    const { node, log, catalogue } = this.#deps;
    const record = catalogue.state.hosts.get(node.context.nodeId);
    return record?.storeId === log.instanceId ? record.logEnd : 0;
  }
}
