/**
 * Tracks the lifecycle of the replicas on a host. A *slot* holds the lifecycle state of one replica, and its queue of
 * operations that must not overlap. A replica that hibernates, or does not exist, has no slot. The table lists the
 * transitions that change the state. `fail` and `forget` on a starting replica only update its `failure`, and `forget`
 * on a stopping replica does nothing.
 *
 * ```text
 *   from                         method or event                    to
 *   no slot, stopping, failed    `start`                            starting
 *   starting                     `awaken`                           awake
 *   starting                     the start ends without `awaken`    failed if a failure is recorded, else stopping
 *   awake                        `stop`                             stopping
 *   stopping                     `fail`                             failed
 *   failed                       `forget` (the failure)             stopping
 *   no slot                      `exclusive` queues an operation    stopping
 *   stopping                     the queue is empty                 no slot
 * ```
 */

import type { GroupId } from '../log/shared-log.ts';
import type { NoReplicaError } from './errors.ts';
import type { Replica } from './replica.ts';

/**
 * Once this share of `maxAwakeGroups` is awake, groups hibernate as soon as they are idle, and no further group is
 * woken for a timer.
 */
export const CROWDED_SHARE = 0.75;

/** Why a replica has stopped or did not start. */
export interface ReplicaFailure {
  readonly error: NoReplicaError;
  readonly atMs: number;
}

/** The lifecycle state of a replica. */
export type Life =
  /** `failure` is the replica's last failure, which is still reported until the start has succeeded. */
  | { readonly type: 'starting'; readonly started: Promise<Replica>; readonly failure: ReplicaFailure | null }
  | { readonly type: 'awake'; readonly replica: Replica }
  /** The replica serves nothing, and is being stopped, erased or restored. */
  | { readonly type: 'stopping' }
  /** The replica has failed to start, or has stopped with a fatal error. */
  | { readonly type: 'failed'; readonly failure: ReplicaFailure };

interface Slot {
  life: Life;
  /**
   * Resolves when the last operation that `exclusive` has queued ends; `null` if the queue is empty. It never rejects.
   */
  work: Promise<unknown> | null;
}

const STOPPING: Life = { type: 'stopping' };

export class Slots {
  readonly #slots = new Map<GroupId, Slot>();
  /** `#awake` and `#starting` index the slots by their state. Only `#enter` changes them. */
  readonly #awake = new Map<GroupId, Replica>();
  readonly #starting = new Set<GroupId>();

  get awake(): ReadonlyMap<GroupId, Replica> {
    return this.#awake;
  }

  get starting(): ReadonlySet<GroupId> {
    return this.#starting;
  }

  /** The groups that have a slot. */
  groups(): Iterable<GroupId> {
    return this.#slots.keys();
  }

  lifeOf(group: GroupId): Life | null {
    return this.#slots.get(group)?.life ?? null;
  }

  failureOf(group: GroupId): ReplicaFailure | null {
    const life = this.lifeOf(group);
    return life?.type === 'failed' || life?.type === 'starting' ? life.failure : null;
  }

  /** True if the replica is starting, awake or stopping, or if an operation on it is queued. */
  isActive(group: GroupId): boolean {
    const slot = this.#slots.get(group);
    return slot !== undefined && (slot.life.type !== 'failed' || slot.work !== null);
  }

  /**
   * Records that a replica is starting. If the start succeeds, the caller must call `awaken` before the promise
   * `attempt` resolves. Returns a promise for all callers that wait for this start.
   */
  start(group: GroupId, attempt: Promise<Replica>): Promise<Replica> {
    this.#require(group, 'start', [null, 'stopping', 'failed']);
    const started = attempt.finally(() => {
      const life = this.lifeOf(group);
      if (life?.type === 'starting' && life.started === started) {
        this.#enter(group, life.failure === null ? STOPPING : { type: 'failed', failure: life.failure });
      }
    });
    this.#enter(group, { type: 'starting', started, failure: this.failureOf(group) });
    return started;
  }

  awaken(replica: Replica): void {
    this.#require(replica.group, 'awaken', ['starting']);
    this.#enter(replica.group, { type: 'awake', replica });
  }

  /**
   * Records that the replica has begun to stop, and queues `close`. No other work on its group begins until `close` has
   * ended.
   */
  stop(group: GroupId, close: () => Promise<void>): void {
    this.#require(group, 'stop', ['awake']);
    void this.exclusive(group, close);
    this.#enter(group, STOPPING);
  }

  fail(group: GroupId, failure: ReplicaFailure): void {
    this.#require(group, 'fail', ['starting', 'stopping']);
    const life = this.lifeOf(group);
    this.#enter(group, life?.type === 'starting' ? { ...life, failure } : { type: 'failed', failure });
  }

  /** Forgets the failure of a replica that was erased. */
  forget(group: GroupId): void {
    this.#require(group, 'forget', ['starting', 'stopping', 'failed']);
    const life = this.lifeOf(group);
    this.#enter(group, life?.type === 'starting' ? { ...life, failure: null } : STOPPING);
  }

  /** Runs the starts, stops and erasures of one group one at a time. */
  async exclusive<T>(group: GroupId, run: () => Promise<T>): Promise<T> {
    const slot = this.#slots.get(group) ?? { life: STOPPING, work: null };
    const result = (slot.work ?? Promise.resolve()).then(run);
    const settled = Promise.allSettled([result]).then(() => {
      if (slot.work === settled) {
        slot.work = null;
        this.#removeIfUnused(group, slot);
      }
    });
    slot.work = settled;
    this.#slots.set(group, slot);
    return await result;
  }

  /** Resolves once no group has exclusive work. */
  async whenIdle(): Promise<void> {
    for (;;) {
      const pending = [...this.#slots.values()].map(({ work }) => work).filter((work) => work !== null);
      if (pending.length === 0) {
        return;
      }
      await Promise.all(pending);
    }
  }

  #require(group: GroupId, transition: string, allowed: readonly (Life['type'] | null)[]): void {
    const type = this.lifeOf(group)?.type ?? null;
    if (!allowed.includes(type)) {
      throw new Error(
        `the replica of group ${group} is ${type ?? 'hibernating'}, which does not allow '${transition}'`,
      );
    }
  }

  #enter(group: GroupId, life: Life): void {
    const slot = this.#slots.get(group) ?? { life, work: null };
    slot.life = life;
    this.#slots.set(group, slot);
    if (life.type === 'starting') {
      this.#starting.add(group);
    } else {
      this.#starting.delete(group);
    }
    if (life.type === 'awake') {
      this.#awake.set(group, life.replica);
    } else {
      this.#awake.delete(group);
    }
    this.#removeIfUnused(group, slot);
  }

  #removeIfUnused(group: GroupId, { life, work }: Slot): void {
    if (life.type === 'stopping' && work === null) {
      this.#slots.delete(group);
    }
  }
}
