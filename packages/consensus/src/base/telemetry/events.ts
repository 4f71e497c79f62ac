/** The events of a node, and their delivery to subscribers. */

import { frozen } from '../../core/frozen.ts';
import type { LogId, NodeId, Term } from '../../core/ids.ts';
import type { StoredMembership } from '../../core/membership/membership.ts';
import type { RoleName } from '../../core/role/role.ts';
import { callAll } from '../call-all.ts';
import type { Identity } from '../ports/access.ts';
import type { HealthReason } from './health-reason.ts';

/** An event of `events()`, discriminated by `type`. */
export type NodeEvent =
  | { readonly type: 'role-changed'; readonly role: RoleName; readonly term: Term; readonly leaderId: NodeId | null }
  | { readonly type: 'membership-changed'; readonly membership: StoredMembership; readonly isCommitted: boolean }
  /** The leader's autopilot promoted a learner, possibly replacing a failed voter; see `startAutopilot`. */
  | {
      readonly type: 'members-managed';
      readonly promoted: NodeId;
      readonly replaced: NodeId | null;
      readonly reason: string;
    }
  /**
   * A remote caller requested a change. `identity` is `null` if this node itself requested it, in order to join again.
   */
  | {
      readonly type: 'action-requested';
      readonly action: string;
      readonly identity: Identity | null;
      /**
       * Set if the event may name a group or a row. Such an event is left out of the event history, which callers
       * with the role `monitor` can read.
       */
      readonly isLogOnly?: true;
      readonly message: string;
    }
  /**
   * The change of an `action-requested` event has ended. `result` is `OK`, the code of a `ConsensusError`, or `FAILED`.
   */
  | {
      readonly type: 'action-completed';
      readonly action: string;
      readonly identity: Identity;
      readonly isLogOnly?: true;
      readonly result: string;
      readonly message: string;
    }
  | { readonly type: 'snapshot-built'; readonly lastLogId: LogId; readonly sizeBytes: number }
  /** This node applies nothing until the snapshot that it has started to build is encoded. */
  | { readonly type: 'snapshot-pauses-writes'; readonly reason: string }
  | { readonly type: 'snapshot-installed'; readonly lastLogId: LogId; readonly from: NodeId }
  | { readonly type: 'snapshot-failed'; readonly peer: NodeId | null; readonly error: Error }
  /**
   * The application threw `error` for a request. `source` is `apply` or `command 'NAME'`. Emitted by every running node
   * that applies the entry, but not during replay at startup.
   */
  | {
      readonly type: 'request-failed';
      readonly logId: LogId;
      readonly isUndone: boolean;
      readonly source: string;
      readonly error: unknown;
    }
  /** An attempt to run an effect failed on this leader. With `isDead`, it was the last attempt. */
  | {
      readonly type: 'effect-failed';
      readonly effect: string;
      readonly key: string;
      readonly attempt: number;
      readonly isDead: boolean;
      readonly error: unknown;
    }
  /** An effect has succeeded, but the leader has refused its `onResult`, which is now a dead letter. `key` is the effect's. */
  | { readonly type: 'command-refused'; readonly command: string; readonly key: string; readonly error: unknown }
  /** An effect has succeeded, but its result is too large or not plain data. `onResult` receives `undefined` instead. */
  | { readonly type: 'effect-result-dropped'; readonly effect: string; readonly key: string; readonly error: unknown }
  /** The `queueOf` of an effect has thrown, or returned neither a string nor a number. Emitted once for each effect. */
  | { readonly type: 'effect-queue-invalid'; readonly effect: string; readonly error: unknown }
  /** Effects with this name are pending, but this leader's release does not define the effect. */
  | { readonly type: 'effect-unhandled'; readonly effect: string }
  /** This leader could not fire a timer that is due, and will try again. */
  | { readonly type: 'timer-delayed'; readonly key: string; readonly error: unknown }
  /** A command that has no caller returned the result of `reject`. Only the leader emits this. */
  | {
      readonly type: 'command-rejected';
      readonly command: string;
      /** What ran the command. */
      readonly trigger: 'timer' | 'onResult' | 'onDead';
      /** The key of the timer or the effect. */
      readonly key: string;
      /** The `code` of the rejection. */
      readonly code: string;
    }
  | { readonly type: 'log-purged'; readonly upTo: LogId }
  | { readonly type: 'peer-unreachable'; readonly peer: NodeId; readonly error: Error }
  | { readonly type: 'peer-reachable'; readonly peer: NodeId }
  /** This node belongs to no cluster yet. `for` lists the conditions that it is waiting for. */
  | { readonly type: 'waiting'; readonly for: readonly string[] }
  /** This node and the peer rejected each other, for example because one of them lost its store. */
  | { readonly type: 'peer-refused'; readonly peer: NodeId; readonly error: Error }
  /** A follower may have lost entries that it acknowledged. This leader sends them again. */
  | { readonly type: 'peer-recovering'; readonly peer: NodeId }
  /** Nodes have different states after the same entry. Emitted by the leader, with each node's checksum. */
  | { readonly type: 'states-differ'; readonly at: LogId; readonly checksums: ReadonlyMap<NodeId, string> }
  /** A voter's wall clock is `aheadMs` ahead of the median (negative: behind). Emitted by the leader. */
  | { readonly type: 'clock-wrong'; readonly nodeId: NodeId; readonly aheadMs: number }
  /** This leader has activated a request version. The replica of a group does not emit this. */
  | { readonly type: 'version-activated'; readonly version: number }
  /** An operation took `ms`. With `leader`, the leader is slower than its followers and transfers leadership. */
  | {
      readonly type: 'slow';
      readonly what: 'disk' | 'apply' | 'snapshot' | 'event-loop' | 'leader';
      readonly ms: number;
    }
  /** `health()` has a new reason. Reasons implied by `role-changed`, `membership-changed` and `stopped` are omitted. */
  | { readonly type: 'reason-stated'; readonly reason: HealthReason }
  | { readonly type: 'reason-withdrawn'; readonly code: HealthReason['code'] }
  /** The subscriber read too slowly, and `lost` events were dropped. */
  | { readonly type: 'overflow'; readonly lost: number }
  | { readonly type: 'stopped'; readonly error: Error | null };

/** The maximum number of events queued for one subscriber. */
const QUEUE_LIMIT = 1024;

type Listener = (event: NodeEvent) => void;

/** Delivers the events of a node to its subscribers. */
export class Events {
  readonly #listeners = new Set<Listener>();
  #isClosed = false;

  emit(event: NodeEvent): void {
    // All listeners share the event, and the node keeps using the LogIds in it, so it is frozen.
    for (const [name, value] of Object.entries(event)) {
      // An error belongs to the application and may be part of its state, so it must stay mutable.
      if (name !== 'error') {
        frozen(value);
      }
    }
    Object.freeze(event);
    if (event.type === 'stopped') {
      this.#isClosed = true;
    }
    const calls = [...this.#listeners].map((listener) => () => listener(event));
    callAll(calls);
  }

  /** Calls `listener` synchronously for every later event. Returns a function that unsubscribes. */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Whenever a membership is committed, deletes the entries of all non-members from these maps. */
  keepOnlyMembers(...maps: readonly Map<NodeId, unknown>[]): void {
    this.listen((event) => {
      if (event.type === 'membership-changed' && event.isCommitted) {
        const { nodes } = event.membership.membership;
        for (const map of maps) {
          const nonMembers = [...map.keys()].filter((id) => !nodes.has(id));
          for (const id of nonMembers) {
            map.delete(id);
          }
        }
      }
    });
  }

  /** Yields every later event in order. Ends after `stopped`, or when the caller leaves the loop. */
  iterate(): AsyncIterableIterator<NodeEvent> {
    return new EventIterator(this.#isClosed ? null : (listener) => this.listen(listener));
  }
}

type Waiter = (result: IteratorResult<NodeEvent>) => void;

class EventIterator implements AsyncIterableIterator<NodeEvent> {
  #queue: NodeEvent[] = [];
  #lost = 0;
  readonly #waiters: Waiter[] = [];
  #isDone = false;
  readonly #stop: () => void;

  constructor(listen: ((listener: Listener) => () => void) | null) {
    this.#isDone = listen === null;
    this.#stop = listen === null ? () => undefined : listen((event) => this.#push(event));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<NodeEvent>> {
    const event = this.#queue.shift();
    if (event !== undefined) {
      return Promise.resolve({ done: false, value: event });
    }
    if (this.#isDone) {
      return Promise.resolve({ done: true, value: undefined });
    }
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  return(): Promise<IteratorResult<NodeEvent>> {
    this.#end();
    this.#queue = [];
    return Promise.resolve({ done: true, value: undefined });
  }

  #push(event: NodeEvent): void {
    const waiter = this.#waiters.shift();
    if (waiter !== undefined) {
      waiter({ done: false, value: event });
    } else {
      this.#enqueue(event);
    }
    if (event.type === 'stopped') {
      this.#end();
    }
  }

  #enqueue(event: NodeEvent): void {
    if (this.#queue.length >= QUEUE_LIMIT && event.type !== 'stopped') {
      // The first overflow event replaces a queued event, which is lost too.
      this.#lost += this.#lost === 0 ? 2 : 1;
      this.#queue[QUEUE_LIMIT - 1] = { type: 'overflow', lost: this.#lost };
      return;
    }
    if (this.#queue.length < QUEUE_LIMIT) {
      this.#lost = 0;
    }
    this.#queue.push(event);
  }

  #end(): void {
    this.#isDone = true;
    this.#stop();
    for (const waiter of this.#waiters.splice(0)) {
      waiter({ done: true, value: undefined });
    }
  }
}
