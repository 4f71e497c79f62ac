/**
 * Detects that the shared log is an older copy, as after a virtual machine was reverted. A single node learns that from
 * its leader, but a hibernating group has none. Each host therefore stamps its log, and records the stamp in the
 * catalogue. Also lets an operator accept a loss that cannot be repaired.
 */

import { type CallOptions, TimeoutError } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import { Deadline } from 'zlayer-consensus/toolkit';
import type { Catalogue } from '../catalogue/catalogue.ts';
import type { SharedLog } from '../log/shared-log.ts';
import type { Replicas } from '../replicas/replicas.ts';
import type { ReplicaId } from '../replicas/shared-network.ts';
import { CONCURRENT_GROUPS } from './mover.ts';
import type { Repair } from './repair.ts';

export interface LogLossDeps {
  readonly node: NodeHandle;
  readonly log: SharedLog;
  readonly catalogue: Catalogue;
  readonly replicas: Replicas;
  readonly repair: Repair;
}

/** The least time between two records of a host, in units of `electionTimeoutMinMs`. */
const RECORD_TIMEOUTS = 10;

export class LogLoss {
  readonly #deps: LogLossDeps;
  #recordDueMs = Number.NEGATIVE_INFINITY;

  constructor(deps: LogLossDeps) {
    this.#deps = deps;
    deps.node.extend({ acceptLogLoss: (options) => this.#acceptAll(options) });
  }

  /** Makes all replicas suspect if the local copy of the catalogue shows that the log has lost writes. */
  async check(): Promise<void> {
    const { node, log, replicas, repair } = this.#deps;
    const { nodeId, clock, config, logger } = node.env;
    const recorded = this.#recordedStamp;
    if (recorded <= log.stamp) {
      return;
    }
    // During a shutdown the log may be closed. No further replica starts, and a restart repeats this check.
    replicas.closing.throwIfAborted();
    const problem = `the shared log is an older copy, or has lost writes: its stamp is ${log.stamp}, not ${recorded}`;
    logger.warn({ nodeId }, `${problem}; its replicas will be repaired from the other hosts`);
    // The log's own bound of the terms was rolled back too. The stamp covers the terms up to its record, whatever the
    // clocks show. The time in ms covers later ones, as in a restore; this host's clock may have gone back with its disk.
    const marking = log.markRolledBack(recorded, {
      term: Math.ceil(Math.max(recorded, clock.wallMs(), node.logTimeMs())),
      promiseMs: config.electionTimeoutMinMs,
    });
    repair.restart();
    const running = [...replicas.awake.keys(), ...replicas.starting];
    await Promise.all([marking, ...running.map((group) => replicas.whileStopped(group))]);
  }

  /** Calls `recordEndNow` if the log has changed and the previous record is old enough. */
  async recordEnd(): Promise<void> {
    const { node, log, catalogue } = this.#deps;
    const { nodeId, clock } = node.env;
    const isRecorded = log.endsWithStamp && log.stamp === this.#recordedStamp;
    if (!isRecorded && catalogue.isRegistered && catalogue.isMember(nodeId) && clock.nowMs() >= this.#recordDueMs) {
      await this.recordEndNow();
    }
  }

  /** Stamps the end of the log, and records the stamp in the catalogue. */
  async recordEndNow(): Promise<void> {
    const { node, log, catalogue, replicas } = this.#deps;
    const { nodeId, clock, config } = node.env;
    // A new stamp could hide a rollback, and a process that was reverted with its memory does not register again.
    await catalogue.sync(catalogue.newDeadline());
    await this.check();
    replicas.closing.throwIfAborted();
    const logStamp = await log.addStamp();
    await catalogue.write({ type: 'log-stamp', host: nodeId, storeId: log.instanceId, logStamp });
    this.#recordDueMs = clock.nowMs() + RECORD_TIMEOUTS * config.electionTimeoutMinMs;
  }

  /** Calls `acceptLogLoss` on each replica that may have lost writes. If some fail, it throws after trying the rest. */
  async #acceptAll({ signal, timeoutMs }: CallOptions): Promise<boolean> {
    const { node, log, catalogue } = this.#deps;
    const deadline = new Deadline(node.env.clock, { signal, timeoutMs }, node.env.config.proposeTimeoutMs);
    const ids = [...catalogue.state.groups.values()].flatMap((record) => {
      const own = catalogue.ownReplica(record);
      const isMarked = log.isSuspect(record.id) || log.summary(record.id)?.hasLossMark === true;
      return own !== undefined && isMarked ? { group: record.id, generation: own.generation } : [];
    });
    const errors: unknown[] = [];
    for (let start = 0; start < ids.length; start += CONCURRENT_GROUPS) {
      signal?.throwIfAborted();
      if (deadline.remainingMs < 1) {
        throw new TimeoutError('accepting the loss', deadline.timeoutMs, `${ids.length - start} replicas are left`);
      }
      const batch = ids.slice(start, start + CONCURRENT_GROUPS);
      await Promise.all(batch.map((id) => this.#accept(id, deadline).catch((error: unknown) => errors.push(error))));
    }
    if (errors.length > 0) {
      throw errors[0];
    }
    return ids.length > 0;
  }

  async #accept(id: ReplicaId, deadline: Deadline): Promise<void> {
    const { replicas } = this.#deps;
    const { node, handle } = await replicas.wake(id);
    if (handle.status.lostUpTo !== null) {
      await node.acceptLogLoss(deadline.rest);
      // Otherwise a host with many replicas would reach `maxAwakeGroups`.
      await replicas.whileStopped(id.group);
    }
  }

  get #recordedStamp(): number {
    const { node, log, catalogue } = this.#deps;
    const record = catalogue.state.hosts.get(node.env.nodeId);
    return record?.storeId === log.instanceId ? record.logStamp : 0;
  }
}
