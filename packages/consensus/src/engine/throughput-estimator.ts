/**
 * How fast requests are answered, and so for how long a new one would wait. How fast a node can be shows only when it has
 * more to do than that: what is said here holds while those that are answered have stood in a queue.
 */

/** What waits for so much longer than it must has stood in a queue. One that is over sooner is none. */
const QUEUE_MS = 50;

/** Answers are counted over so long: in less, a node is faster than it is in the long run. */
const WINDOW_MS = 250;

/** The fastest window of this time and the one before counts: a node that stood still is as fast as before after it. */
const BEST_MS = 1000;

/** Fewer are no queue unless they wait for too long: they may all be on their way together. */
export const QUEUE_MIN = 256;

/** Answers that come closer to each other came together. */
const TURN_MS = 1;

/** A request: since when it waits, and how many did when it came. */
interface Came {
  readonly sinceMs: number;
  readonly ahead: number;
}

export class Pace {
  readonly #tooLongMs: number;
  /** When one was answered last, and since when there is always one that waits. */
  #answeredMs = Number.NEGATIVE_INFINITY;
  #busySinceMs = Number.NEGATIVE_INFINITY;
  /** Since when they are answered again and again. Before that they waited for an election, and not for each other. */
  #movingSinceMs = Number.NEGATIVE_INFINITY;
  /** How long a request takes that waits for no other. */
  #shortestMs = Number.POSITIVE_INFINITY;
  /** Since when all that are answered have stood in a queue; `null` when the last one has not. */
  #queueSinceMs: number | null = null;
  /** The answers of this window, and of the one before. A window ends with answers: those before it took its time. */
  #sinceMs = 0;
  #answers = 0;
  #earlierSinceMs = 0;
  #earlierAnswers = 0;
  /** What the request that was answered last has seen. */
  #lastPerMs = 0;
  #lastWaitedMs = 0;
  /** The last two pauses between answers. One long pause is a stall; two are the way things go. */
  #pauseMs = 0;
  #earlierPauseMs = 0;
  #bestPerMs = 0;
  #earlierBestPerMs = 0;
  #bestSinceMs = Number.NEGATIVE_INFINITY;

  /** While nothing is answered for so long there is no leader or no quorum. */
  constructor(tooLongMs: number) {
    this.#tooLongMs = tooLongMs;
  }

  /** So much has to wait for the node to stay busy, also where answers come in long turns. */
  get shortQueueMs(): number {
    return Math.max(2 * this.#shortestMs + QUEUE_MS, Math.min(this.#pauseMs, this.#earlierPauseMs));
  }

  /** How long the request took that was answered last. */
  get lastWaitedMs(): number {
    return this.#lastWaitedMs;
  }

  /** One comes after `ahead` others. */
  onCall(nowMs: number, ahead: number): void {
    this.#busySinceMs = ahead === 0 ? nowMs : this.#busySinceMs;
    // What was before a queue says nothing of how fast that gets shorter.
    if (ahead === 0 || ahead === QUEUE_MIN) {
      this.#start(nowMs);
    }
  }

  /** `isCrowded`: a queue waits behind it, or is being refused. */
  onAnswer(nowMs: number, { sinceMs, ahead }: Came, isCrowded: boolean): void {
    const pauseMs = nowMs - this.#answeredMs;
    if (Math.min(pauseMs, nowMs - this.#busySinceMs) > this.#tooLongMs) {
      this.#movingSinceMs = nowMs;
      this.#start(nowMs);
    } else if (pauseMs >= TURN_MS && this.#answeredMs - this.#sinceMs >= WINDOW_MS) {
      this.#turnWindow();
    }
    if (pauseMs >= TURN_MS) {
      this.#earlierPauseMs = this.#pauseMs;
      this.#pauseMs = pauseMs;
    }
    this.#answeredMs = nowMs;
    // How long it took what comes with the beginning nobody knows.
    this.#answers += nowMs - this.#sinceMs < TURN_MS ? 0 : 1;
    const waitedMs = nowMs - Math.max(sinceMs, this.#movingSinceMs);
    this.#lastWaitedMs = waitedMs;
    this.#lastPerMs = (ahead + 1) / Math.max(TURN_MS, nowMs - sinceMs);
    if (sinceMs >= this.#movingSinceMs) {
      // It may have become longer. One that stood still with the machine does not say so; several do. The first of a
      // crowd says nothing: a longer queue would count as the usual, and allow a longer one still.
      const isAlone = ahead === 0 && !isCrowded;
      this.#shortestMs = Math.min(waitedMs, isAlone ? 2 * this.#shortestMs + 1 : this.#shortestMs);
    }
    const isQueue = ahead >= QUEUE_MIN && waitedMs > 2 * this.#shortestMs + QUEUE_MS;
    this.#queueSinceMs = isQueue || waitedMs > this.#tooLongMs ? (this.#queueSinceMs ?? nowMs) : null;
  }

  /** For how long one would wait that comes after `ahead` others; 0 while there is no queue, or nobody can say. */
  expectedMs(nowMs: number, ahead: number): number {
    const isQueue = this.#queueSinceMs !== null && nowMs - this.#queueSinceMs >= QUEUE_MS;
    return isQueue && nowMs - this.#answeredMs <= this.#tooLongMs ? this.msFor(ahead) : 0;
  }

  /** How long so many take at the best recent pace; 0 before the first answer. */
  msFor(count: number): number {
    const countedMs = Math.max(QUEUE_MS, this.#answeredMs - this.#earlierSinceMs);
    const perMs = (this.#earlierAnswers + this.#answers) / countedMs;
    const bestPerMs = Math.max(perMs, this.#lastPerMs, this.#bestPerMs, this.#earlierBestPerMs);
    return bestPerMs === 0 ? 0 : count / bestPerMs;
  }

  #start(nowMs: number): void {
    this.#sinceMs = nowMs;
    this.#earlierSinceMs = nowMs;
    this.#answers = 0;
    this.#earlierAnswers = 0;
  }

  #turnWindow(): void {
    const endMs = this.#answeredMs;
    const perMs = this.#answers / (endMs - this.#sinceMs);
    if (endMs - this.#bestSinceMs > BEST_MS) {
      this.#earlierBestPerMs = this.#bestPerMs;
      this.#bestPerMs = 0;
      this.#bestSinceMs = endMs;
    }
    this.#bestPerMs = Math.max(this.#bestPerMs, perMs);
    this.#earlierSinceMs = this.#sinceMs;
    this.#earlierAnswers = this.#answers;
    this.#sinceMs = endMs;
    this.#answers = 0;
  }
}
