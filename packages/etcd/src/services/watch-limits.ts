/** Bounds what clients can leave open in a member: watches, and Watch calls that can no longer get any. */
import { StatusError, status } from '../grpc/status.ts';

/**
 * The heap that a member must have for each watch. A watch takes about 5 KiB, and twice that with a call of its own. The
 * rest is left for events and other work.
 */
const HEAP_BYTES_PER_WATCH = 32 * 1024;

/**
 * The number of half-closed calls without a watch that stay open. etcd never ends such a call, and jetcd 0.8.5 leaves one
 * for each watcher that it closes. They would use up the streams of a connection.
 */
const ABANDONED_CALLS_MAX = 1024;

export class WatchLimits {
  readonly #watchesMax: number;
  #watchCount = 0;
  /** The function that ends each abandoned call, oldest first. */
  readonly #abandoned = new Set<() => void>();

  constructor(heapLimitBytes: number) {
    this.#watchesMax = Math.floor(heapLimitBytes / HEAP_BYTES_PER_WATCH);
  }

  /** @throws StatusError if there is no room for another watch */
  checkRoom(): void {
    if (this.#watchCount >= this.#watchesMax) {
      const remedy = "cancel unused watches, or raise the member's --max-old-space-size";
      const details = `etcdserver: too many watches: this member allows ${this.#watchesMax}; ${remedy}`;
      throw new StatusError(status.RESOURCE_EXHAUSTED, details);
    }
  }

  onWatchCreated(): void {
    this.#watchCount += 1;
  }

  onWatchEnded(): void {
    this.#watchCount -= 1;
  }

  /** Records an abandoned call, and ends the oldest one if there are too many. */
  onCallAbandoned(end: () => void): void {
    this.#abandoned.add(end);
    const [oldest] = this.#abandoned;
    if (oldest !== undefined && this.#abandoned.size > ABANDONED_CALLS_MAX) {
      this.#abandoned.delete(oldest);
      oldest();
    }
  }

  onCallEnded(end: () => void): void {
    this.#abandoned.delete(end);
  }
}
