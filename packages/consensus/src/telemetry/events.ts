/** What happens in a node, for those who watch it. */

import { callAll } from '../base/call-all.ts';
import { frozen } from '../core/frozen.ts';
import type { LogId, NodeId, Term } from '../core/ids.ts';
import type { StoredMembership } from '../core/membership/membership.ts';
import type { RoleName } from '../core/role/role.ts';
import type { HealthCode, HealthReason } from './health-reason.ts';

/** What `events()` tells, by its type. */
export type NodeEvent =
  | { readonly type: 'role-changed'; readonly role: RoleName; readonly term: Term; readonly leaderId: NodeId | null }
  | { readonly type: 'membership-changed'; readonly membership: StoredMembership; readonly isCommitted: boolean }
  /** This leader gave a learner a vote by itself, perhaps that of a voter that is gone; see `startAutopilot`. */
  | {
      readonly type: 'members-managed';
      readonly promoted: NodeId;
      readonly replaced: NodeId | null;
      readonly reason: string;
    }
  /** Somebody outside of the application asked for a change; `message` says who, and for what. */
  | { readonly type: 'action-requested'; readonly action: string; readonly message: string }
  | { readonly type: 'snapshot-built'; readonly lastLogId: LogId; readonly sizeBytes: number }
  | { readonly type: 'snapshot-installed'; readonly lastLogId: LogId; readonly from: NodeId }
  | { readonly type: 'snapshot-failed'; readonly peer: NodeId | null; readonly error: Error }
  /** `apply` threw: `error` is what. On each node that applied the entry, while it ran. */
  | { readonly type: 'request-failed'; readonly logId: LogId; readonly isUndone: boolean; readonly error: unknown }
  | { readonly type: 'log-purged'; readonly upTo: LogId }
  | { readonly type: 'peer-unreachable'; readonly peer: NodeId; readonly error: Error }
  | { readonly type: 'peer-reachable'; readonly peer: NodeId }
  /** This node belongs to no cluster yet, and can't form one before these things happen. */
  | { readonly type: 'waiting'; readonly for: readonly string[] }
  /** Sender and receiver do not belong together, e.g. one of them lost its store. */
  | { readonly type: 'peer-refused'; readonly peer: NodeId; readonly error: Error }
  /** A follower may have lost entries that it acknowledged. This leader sends them again. */
  | { readonly type: 'peer-recovering'; readonly peer: NodeId }
  /** After the same entry nodes have different states; told by the leader, with their checksums. */
  | { readonly type: 'states-differ'; readonly at: LogId; readonly checksums: ReadonlyMap<NodeId, string> }
  /** The wall clock of a voter is so far ahead of the median of all, or behind (negative). Told by the leader. */
  | { readonly type: 'clock-wrong'; readonly nodeId: NodeId; readonly aheadMs: number }
  /** For so long. `leader`: its disk is behind those of a majority, and it hands over. */
  | {
      readonly type: 'slow';
      readonly what: 'disk' | 'apply' | 'snapshot' | 'event-loop' | 'leader';
      readonly ms: number;
    }
  /** `health()` has a new reason, other than what `role-changed`, `membership-changed` and `stopped` tell. */
  | { readonly type: 'reason-stated'; readonly reason: HealthReason }
  | { readonly type: 'reason-withdrawn'; readonly code: HealthCode }
  /** Subscribers that read too slowly lose events, and are told how many. */
  | { readonly type: 'overflow'; readonly lost: number }
  | { readonly type: 'stopped'; readonly error: Error | null };

/** Most events that wait for one subscriber. */
const QUEUE_LIMIT = 1024;

type Listener = (event: NodeEvent) => void;

export class Events {
  readonly #listeners = new Set<Listener>();
  #isClosed = false;

  emit(event: NodeEvent): void {
    // One object for all listeners, and LogIds in it that the node goes on with.
    for (const [name, value] of Object.entries(event)) {
      // What an application threw is its own, and may be a part of the state.
      if (name !== 'error') {
        frozen(value);
      }
    }
    Object.freeze(event);
    if (event.type === 'stopped') {
      this.#isClosed = true;
    }
    callAll([...this.#listeners].map((listener) => () => listener(event)));
  }

  /** Calls `listener` at once for every event from now on. Returns what ends that. */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Every event from now on, in order; ends after `stopped`, or when the loop over it is left. */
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
      // The notice takes the place of an event, which is lost too.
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
