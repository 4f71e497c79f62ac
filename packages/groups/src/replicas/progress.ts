/** Tells the hosts that watch a group how far its replica on this host has come. It never wakes a replica. */

import type { LogIndex } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import { abortable, schema as is, type Schema } from 'zlayer-consensus/toolkit';
import type { GroupId, SharedLog } from '../log/shared-log.ts';
import { bodyOf, type RemoteMethod } from './remote-method.ts';
import type { Replicas } from './replicas.ts';
import type { ReplicaId } from './shared-network.ts';

/** The number of groups that one host can watch. Each poll names all of those that have a replica on the other host. */
export const WATCHED_GROUPS_MAX = 10_000;

export interface Progress {
  /** The applied index of a replica that is awake; otherwise the end of its log, which may not be committed. */
  readonly index: LogIndex;
  /** No applied entry after this one has changed the state. `null` while the replica hibernates. */
  readonly changedIndex: LogIndex | null;
  /** Tells apart two logs, or two states, that end at the same index. Empty for a state that only entries have changed. */
  readonly mark: string;
  /** False if the replica may lack a write that its group has acknowledged, without `index` ever showing that. */
  readonly isReliable: boolean;
}

/** A replica, and the `textOf` the progress that the caller knows, or `null`. */
export type ProgressQuery = ReplicaId & { readonly known: string | null };

const progressQueries: Schema<readonly ProgressQuery[]> = is.array(
  is.object<ProgressQuery>({ group: is.counter, generation: is.counter, known: is.nullable(is.string) }),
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
  /** Each pending poll, as a function that is called with every group that wakes or stops. */
  readonly #polls = new Set<(group: GroupId) => void>();

  constructor(node: NodeHandle, log: SharedLog, replicas: Replicas) {
    this.#node = node;
    this.#log = log;
    this.#replicas = replicas;
  }

  /** Call it when a replica has started or stopped. */
  onReplicaChange(group: GroupId): void {
    for (const poll of this.#polls) {
      poll(group);
    }
  }

  /** Resolves with the progress of each replica as soon as one differs from what the caller knows, or after `waitMs`. */
  async poll(queries: readonly ProgressQuery[], waitMs: number, signal: AbortSignal): Promise<Progress[]> {
    const isNew = (query: ProgressQuery): boolean => textOf(this.#progressOf(query)) !== query.known;
    if (!queries.some(isNew)) {
      const { promise, resolve } = Promise.withResolvers<void>();
      const groups = new Set(queries.map(({ group }) => group));
      const onChange = (group: GroupId): void => void (groups.has(group) && resolve());
      const listeners = queries.map((query) =>
        this.#replicas.get(query)?.handle.onChange(() => isNew(query) && resolve()),
      );
      const timer = this.#node.env.timers.setTimer(waitMs, resolve);
      this.#polls.add(onChange);
      await abortable(promise, signal).finally(() => {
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
      return {
        index: appliedLogId.index,
        changedIndex,
        // A result from before the replica was fenced may have been wrong.
        mark: replacementCount === 0 && !replica.isFenced ? '' : `${replacementCount} ${replica.isFenced}`,
        // Without a leader, it does not learn which of its entries are committed.
        isReliable: (replica.hasLeader || isHibernating) && replica.isVoter && !replica.isFenced,
      };
    }
    const summary = this.#log.summary(id.group);
    if (summary?.instanceId !== String(id.generation)) {
      return { index: 0, changedIndex: null, mark: '', isReliable: false };
    }
    const { lastLogId, isCorrupt, isSuspect, hasLossMark } = summary;
    const mark = `${lastLogId.term}:${lastLogId.index}`;
    return { index: lastLogId.index, changedIndex: null, mark, isReliable: !isCorrupt && !isSuspect && !hasLossMark };
  }
}
