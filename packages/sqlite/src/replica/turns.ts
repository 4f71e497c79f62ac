/**
 * Whose turn it is to write. All nodes read it from the log, and so agree without asking one another:
 *
 * ```text
 *   a group counts                 its node comes last if it wants to write again, and is out if not
 *   a group lost to another one    its node comes last, unless it waits already
 *   an entry without a group       says the same: its node comes last, or is out
 * ```
 *
 * This is only for speed. A node that writes when it is not its turn, because it was restarted for instance, is no danger:
 * of two groups made at the same time, the log takes one.
 */
import { nowMs } from '../system/pause.ts';
import { drawId } from '../system/random-id.ts';
import { COMMIT_MS, LIMIT_MAX_MS } from './needed-time.ts';
import type { SentEntry } from './sent-entry.ts';

/** What became of the group of an entry. */
export type Fate = 'counts' | 'lost' | 'none';

export class Turns {
  /** Names this process. */
  readonly ownName: string = drawId(8);
  readonly #patienceMs: number;
  #waiting: readonly string[] = [];
  /** Since when the first one has had its turn. */
  #sinceMs = 0;
  /** When a group counted last, whoever wrote it. */
  #writtenMs = 0;
  /** How long it has, if that is more than others have; 0 if not. */
  #grantedMs = 0;

  /** `patienceMs`: how long the others wait for the one whose turn it is. */
  constructor(patienceMs: number) {
    this.#patienceMs = patienceMs;
  }

  /** To be called with each entry. `askedMs`: how long its node wants to go on alone, 0 for most. */
  note({ sender, wantsTurn }: Omit<SentEntry, 'group'>, fate: Fate, askedMs: number = 0): void {
    // Another node wrote it, into a column that holds anything.
    const grantedMs = Number.isFinite(askedMs) ? Math.min(askedMs, LIMIT_MAX_MS + COMMIT_MS) : 0;
    const others = this.#waiting.filter((name) => name !== sender);
    const [first] = this.#waiting;
    if (fate === 'counts' && grantedMs > 0) {
      this.#waiting = [sender, ...others];
    } else if (fate === 'counts') {
      this.#waiting = wantsTurn ? [...others, sender] : others;
    } else if (fate === 'none' && !wantsTurn) {
      this.#waiting = others;
    } else if (!this.#waiting.includes(sender)) {
      this.#waiting = [...this.#waiting, sender];
    }
    if (fate === 'counts') {
      this.#writtenMs = nowMs();
    }
    // While others write, the time of one that has died goes on.
    if ((fate === 'counts' && sender === first) || this.#waiting[0] !== first) {
      this.#sinceMs = nowMs();
      this.#grantedMs = grantedMs;
    }
  }

  /** May this node write now? Otherwise look again after so many milliseconds, or when an entry was applied. */
  restMs(): number {
    while (this.#waiting.length > 0 && !this.isOwn) {
      const limitMs = Math.max(this.#grantedMs, this.#patienceMs);
      const restMs = this.#sinceMs + limitMs - nowMs();
      if (restMs > 0) {
        return restMs;
      }
      // It has died, or has nothing to write and could not say so.
      this.#waiting = this.#waiting.slice(1);
      this.#sinceMs = Math.max(this.#sinceMs + limitMs, this.#writtenMs);
      this.#grantedMs = 0;
    }
    return 0;
  }

  /** Is it this node's turn? Others wait for it then. */
  get isOwn(): boolean {
    return this.#waiting[0] === this.ownName;
  }

  /** Did this node ask to go on alone? */
  get isGranted(): boolean {
    return this.isOwn && this.#grantedMs > 0;
  }

  /** Do all know that this node wants to write? */
  get isKnown(): boolean {
    return this.#waiting.includes(this.ownName);
  }

  /** How many nodes write before this one. */
  get place(): number {
    return this.isKnown ? this.#waiting.indexOf(this.ownName) : this.#waiting.length;
  }

  /** After another state was installed, of which the order is not known. */
  forget(): void {
    this.#waiting = [];
  }
}
