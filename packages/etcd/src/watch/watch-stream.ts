/** All watches of one call: a client creates and ends them, and gets what they see, each with its id. */
import { CompactedError, type Watch } from 'zlayer-coordination';
import { revisionOf } from '../kv/to-request.ts';
import type { Member } from '../member/member.ts';
import type { Dialogue, Listener } from '../rpc/methods.ts';
import { statusOf } from '../rpc/status.ts';
import { every } from '../system/timers.ts';
import type { WatchCreateMessage, WatchMessage } from '../wire/messages.ts';
import { eventMessage } from './event-message.ts';
import { fragmentsOf } from './fragments.ts';
import { watchRequest } from './watch-request.ts';

/** For answers that belong to no watch, or to none that there is. */
const NO_ID = -1n;

interface OpenWatch {
  readonly watched: Watch;
  /** As asked for; 0 for the next one. */
  readonly startRevision: number;
  readonly abort: AbortController;
  /** Wants to know how far the state is, when nothing has happened to its keys. */
  readonly wantsProgress: boolean;
  readonly takesFragments: boolean;
  /** Since it was last told. */
  hadEvents: boolean;
}

export class WatchStream implements Listener<WatchMessage> {
  readonly #member: Member;
  readonly #call: Dialogue;
  readonly #watches = new Map<bigint, OpenWatch>();
  readonly #stopTelling: () => void;
  /** That was not chosen by the client. */
  #lastId = NO_ID;

  constructor(member: Member, call: Dialogue) {
    this.#member = member;
    this.#call = call;
    this.#stopTelling = every(member.times.progressMs, () => this.#tellProgress());
  }

  onMessage({ createRequest, cancelRequest, progressRequest }: WatchMessage): void {
    if (createRequest !== undefined) {
      this.#create(createRequest);
    } else if (cancelRequest !== undefined && this.#end(cancelRequest.watchId)) {
      this.#send({ watchId: cancelRequest.watchId, canceled: true });
    } else if (progressRequest !== undefined) {
      this.#answerProgress();
    }
  }

  onEnd(): void {
    this.#stopTelling();
    for (const id of [...this.#watches.keys()]) {
      this.#end(id);
    }
  }

  #create(message: WatchCreateMessage): void {
    const { state } = this.#member;
    const revision = state.newestRevision ?? 0;
    const abort = new AbortController();
    const id = message.watchId === 0n ? this.#freeId() : message.watchId;
    try {
      if (this.#watches.has(id)) {
        throw new RangeError('mvcc: duplicate watch ID provided on the WatchStream');
      }
      const request = watchRequest(message, revision);
      const watched = state.watch(request, { signal: abort.signal });
      const startRevision = revisionOf(message.startRevision);
      const { progressNotify: wantsProgress, fragment: takesFragments } = message;
      const open = { watched, startRevision, abort, wantsProgress, takesFragments, hadEvents: false };
      this.#watches.set(id, open);
      this.#announce(id, message, revision);
      void this.#show(id, open);
    } catch (error) {
      if (error instanceof CompactedError) {
        this.#announce(id, message, revision);
        this.#cancel(id, error);
      } else {
        this.#send({ watchId: NO_ID, created: true, canceled: true, cancelReason: statusOf(error).details });
      }
    }
  }

  #announce(id: bigint, message: WatchCreateMessage, revision: number): void {
    this.#lastId = message.watchId === 0n ? id : this.#lastId;
    this.#send({ watchId: id, created: true }, revision);
  }

  #freeId(): bigint {
    let id = this.#lastId + 1n;
    while (this.#watches.has(id)) {
      id += 1n;
    }
    return id;
  }

  async #show(id: bigint, open: OpenWatch): Promise<void> {
    try {
      for await (const { revision, events } of open.watched) {
        open.hadEvents = true;
        // Not the newest one: `etcd3` goes on behind this revision when it has lost its connection.
        const header = this.#member.header(revision);
        // All parts at once: Go's client can't put them together when those of another watch come in between.
        const sent = (open.takesFragments ? fragmentsOf(events) : [events]).map((part, index, { length }) => {
          const shown = part.map((event) => eventMessage(event, revision));
          return this.#call.send({ header, watchId: id, events: shown, fragment: index < length - 1 });
        });
        await Promise.all(sent);
      }
    } catch (error) {
      if (error instanceof CompactedError) {
        this.#watches.delete(id);
        this.#cancel(id, error);
      } else {
        this.#call.fail(error);
      }
    }
  }

  /** Says so twice: etcd leaves out the reason, and one of its clients the revision. */
  #cancel(watchId: bigint, error: CompactedError): void {
    const { compactRevision } = error;
    this.#send({ watchId, canceled: true, compactRevision, cancelReason: statusOf(error).details });
  }

  #end(id: bigint): boolean {
    this.#watches.get(id)?.abort.abort();
    return this.#watches.delete(id);
  }

  /** For the whole call, and only if all of its watches have shown all there is: else nothing, and the client asks again. */
  #answerProgress(): void {
    const revisions = [...this.#watches.values()].map(progressOf);
    const [revision] = revisions;
    if (typeof revision === 'number' && !revisions.includes(null)) {
      this.#send({ watchId: NO_ID }, revision);
    }
  }

  #tellProgress(): void {
    for (const [id, open] of this.#watches) {
      const revision = progressOf(open);
      if (open.wantsProgress && !open.hadEvents && revision !== null) {
        this.#send({ watchId: id }, revision);
      }
      open.hadEvents = false;
    }
  }

  #send(message: object, revision?: number): void {
    void this.#call.send({ header: this.#member.header(revision), ...message });
  }
}

/** Up to which revision a watch has shown everything; `null` if it is not there yet. */
function progressOf({ watched: { idleRevision }, startRevision }: OpenWatch): number | null {
  return idleRevision !== null && idleRevision >= startRevision ? idleRevision : null;
}
