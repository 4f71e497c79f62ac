/**
 * Reports the log positions of this host's replicas to the hosts that *watch* their groups, that is, repeat a query
 * whenever the group's state changes. No replica is woken for that.
 */

import type { LogIndex } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import { abortable, schema as is, type Schema } from 'zlayer-consensus/toolkit';
import type { GroupId, SharedLog } from '../log/shared-log.ts';
import { bodyOf, type RemoteMethod } from './remote-method.ts';
import type { Replicas } from './replicas.ts';
import { isStoredReplica, REPLICA_ID_FIELDS, type ReplicaId } from './shared-network.ts';

/**
 * The maximum number of groups that one host can watch. It also limits the size of a poll, which lists every watched
 * group that has a replica on the polled host.
 */
export const WATCHED_GROUPS_MAX = 10_000;

export interface Progress {
  /** For an awake replica, its applied index. For any other replica, its last log index, which may not be committed. */
  readonly index: LogIndex;
  /** An index after which no applied entry has changed the state. `null` while the replica hibernates. */
  readonly changedIndex: LogIndex | null;
  /**
   * Text that changes when a watcher may have to read again although `index` is the same. For a hibernating replica, it
   * is the last LogId. For an awake replica, it is empty unless a snapshot has replaced the state, or the state is
   * fenced (no longer trusted).
   */
  readonly mark: string;
  /**
   * False if an unchanged `index` does not rule out a new write. For example, B stores entry 10 and loses its leader A,
   * which has acknowledged that entry. B's applied index stays at 9. A replica that has lost data is unreliable too.
   */
  readonly isReliable: boolean;
}

/** Names a replica to poll. `known` is `textOf(progress)` for the last progress that the caller has seen, or `null`. */
export type ProgressQuery = ReplicaId & { readonly known: string | null };

const progressQueries: Schema<readonly ProgressQuery[]> = is.array(
  is.object<ProgressQuery>({ ...REPLICA_ID_FIELDS, known: is.nullable(is.string) }),
  WATCHED_GROUPS_MAX,
);

const progressList: Schema<readonly Progress[]> = is.array(
  is.object<Progress>({
    index: is.counter,
    changedIndex: is.nullable(is.counter),
    mark: is.string,
    isReliable: is.boolean,
  }),
  WATCHED_GROUPS_MAX,
);

/** The remote method that calls `ProgressService.poll`. */
export const REPLICA_PROGRESS: RemoteMethod<readonly ProgressQuery[], readonly Progress[]> = {
  name: 'replica-progress',
  request: bodyOf(progressQueries),
  response: bodyOf(progressList),
};

export function textOf({ index, changedIndex, mark, isReliable }: Progress): string {
  return `${index} ${changedIndex} ${mark} ${isReliable}`;
}

export class ProgressService {
  readonly #node: NodeHandle;
  readonly #log: SharedLog;
  readonly #replicas: Replicas;
  /** One listener for each pending poll. It is called with the ID of every group whose replica starts or stops. */
  readonly #polls = new Set<(group: GroupId) => void>();

  constructor(node: NodeHandle, log: SharedLog, replicas: Replicas) {
    this.#node = node;
    this.#log = log;
    this.#replicas = replicas;
  }

  /** Ends the pending polls that include the group. Call it when the group's replica has started or stopped. */
  onReplicaChange(group: GroupId): void {
    for (const poll of this.#polls) {
      poll(group);
    }
  }

  /**
   * Resolves with the progress of each replica as soon as any replica's progress differs from what the caller knows, or
   * after `waitMs`.
   */
  async poll(queries: readonly ProgressQuery[], waitMs: number, signal: AbortSignal): Promise<Progress[]> {
    const isNew = (query: ProgressQuery): boolean => textOf(this.#progressOf(query)) !== query.known;
    if (!queries.some(isNew)) {
      const { promise, resolve } = Promise.withResolvers<void>();
      const groups = new Set(queries.map(({ group }) => group));
      const onChange = (group: GroupId): void => {
        if (groups.has(group)) {
          resolve();
        }
      };
      const listeners = queries.map((query) =>
        this.#replicas.get(query)?.handle.onChange(() => {
          if (isNew(query)) {
            resolve();
          }
        }),
      );
      const { timers, stopSignal } = this.#node.env;
      const timer = timers.setTimer(waitMs, resolve);
      this.#polls.add(onChange);
      await abortable(abortable(promise, signal), stopSignal).finally(() => {
        this.#polls.delete(onChange);
        timer.cancel();
        for (const stopListening of listeners) {
          stopListening?.();
        }
      });
    }
    return queries.map((query) => this.#progressOf(query));
  }

  #progressOf(id: ReplicaId): Progress {
    const replica = this.#replicas.get(id);
    if (replica !== null) {
      const { appliedLogId, changedIndex, replacementCount, isHibernating } = replica.handle;
      // Without a leader, a replica does not learn which of its entries are committed.
      const knowsCommits = replica.hasLeader || isHibernating;
      // Fencing changes the mark, so that watchers read again: earlier results from this replica may have been wrong.
      const hasOriginalTrustedState = replacementCount === 0 && !replica.isFenced;
      return {
        index: appliedLogId.index,
        changedIndex,
        mark: hasOriginalTrustedState ? '' : `${replacementCount} ${replica.isFenced}`,
        isReliable: knowsCommits && replica.isVoter && !replica.isFenced,
      };
    }
    const summary = this.#log.summary(id.group);
    // The log may have no replica of the group, or another one than the caller means.
    if (!isStoredReplica(summary, id)) {
      return { index: 0, changedIndex: null, mark: '', isReliable: false };
    }
    const { lastLogId, isCorrupt, isSuspect, hasLossMark } = summary;
    const mark = `${lastLogId.term}:${lastLogId.index}`;
    return { index: lastLogId.index, changedIndex: null, mark, isReliable: !isCorrupt && !isSuspect && !hasLossMark };
  }
}
