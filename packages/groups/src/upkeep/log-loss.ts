/**
 * Detects that a host's shared log, which stores all its replicas, was rolled back to an older copy, as when a virtual
 * machine is reverted. Also lets an operator accept a loss that cannot be repaired.
 *
 * A standalone node learns of a rollback from its leader, but a hibernating group has no leader. Each host therefore
 * periodically writes an increasing number, the *stamp*, to its log, and then records the stamp in the replicated
 * catalogue. A log whose stamp is lower than the recorded stamp has lost writes.
 */

import { type CallOptions, TimeoutError } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import { Deadline } from 'zlayer-consensus/toolkit';
import type { Catalogue } from '../catalogue/catalogue.ts';
import { replicaIdOf } from '../catalogue/catalogue-state.ts';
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

/** The minimum time between two stamps that `recordEnd` records, in units of `electionTimeoutMinMs`. */
const RECORD_TIMEOUTS = 10;

export class LogLoss {
  readonly #deps: LogLossDeps;
  #recordDueMs = Number.NEGATIVE_INFINITY;

  constructor(deps: LogLossDeps) {
    this.#deps = deps;
    deps.node.extend({ groups: { acceptLogLoss: (options) => this.#acceptAll(options) } });
  }

  /**
   * Compares the log's stamp with the stamp in the local copy of the catalogue. If the log's stamp is lower, marks all
   * replicas on this host as possibly having lost writes, and stops the replicas that are running.
   */
  async check(): Promise<void> {
    const { node, log, replicas, repair } = this.#deps;
    const { nodeId, clock, config, logger } = node.env;
    const recorded = this.#recordedStamp;
    if (recorded <= log.stamp) {
      return;
    }
    // Gives up during a shutdown, when the log may already be closed. This is safe because no further replica starts,
    // and a restart repeats this check.
    replicas.closing.throwIfAborted();
    const problem = `the shared log is an older copy, or has lost writes: its stamp is ${log.stamp}, not ${recorded}`;
    logger.warn({ nodeId }, `${problem}; its replicas will be repaired from the other hosts`);
    // Suppose that a replica voted in term 9, and the older copy says term 5. It must not vote in term 9 again, so
    // `term` must be at least every lost term. A stamp is at least every term used before it was written. Later terms
    // are bounded by the time in ms since 1970, which rises far faster than terms do. The catalogue's time is included
    // because this host's clock may have been reverted with its disk. `promiseMs` bounds a lost promise to a leader not
    // to vote for another.
    const marking = log.markRolledBack(recorded, {
      term: Math.ceil(Math.max(recorded, clock.wallMs(), node.logTimeMs())),
      promiseMs: config.electionTimeoutMinMs,
    });
    repair.restart();
    const running = [...replicas.awake.keys(), ...replicas.starting];
    await Promise.all([marking, ...running.map((group) => replicas.whileStopped(group))]);
  }

  /** Calls `recordEndNow` if the log has changed since the last recorded stamp, at most once per `RECORD_TIMEOUTS`. */
  async recordEnd(): Promise<void> {
    const { node, log, catalogue } = this.#deps;
    const { nodeId, clock } = node.env;
    const isRecorded = log.endsWithStamp && log.stamp === this.#recordedStamp;
    const mayRecord = catalogue.isRegistered && catalogue.isMember(nodeId);
    if (!isRecorded && mayRecord && clock.nowMs() >= this.#recordDueMs) {
      await this.recordEndNow();
    }
  }

  /** Stamps the end of the log, and records the stamp in the catalogue. */
  async recordEndNow(): Promise<void> {
    const { node, log, catalogue, replicas } = this.#deps;
    const { nodeId, clock, config } = node.env;
    // Checks for a rollback first: if the log went back from stamp 8 to 7, a new stamp of 8 would hide that. The check
    // at startup is not enough: a virtual machine that is reverted together with its memory does not restart the
    // process.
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
      return own !== undefined && isMarked ? replicaIdOf(record, own) : [];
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
      // Stops the replica again, so that a host with many replicas does not reach `maxAwakeGroups`.
      await replicas.whileStopped(id.group);
    }
  }

  get #recordedStamp(): number {
    const { node, log, catalogue } = this.#deps;
    const record = catalogue.state.hosts.get(node.env.nodeId);
    return record?.storeId === log.instanceId ? record.logStamp : 0;
  }
}
