/** All that happens to a group, in order, until its next turn. */
import type { Input, StepTime } from '../core/input.ts';
import type { Proposal, Proposals } from './proposals.ts';

/**
 * A turn takes requests up to this size, and at least one. Each byte is copied and checksummed for the disk and for every
 * peer, while heartbeats wait.
 */
const TURN_BYTES: number = 1024 * 1024;

/**
 * These are no calls, and pass the requests and reads that are left for later turns, as if those had come after them.
 * Otherwise the leader would send no heartbeat, and hear no acknowledgement, until it had taken them all.
 */
const NEWS: ReadonlySet<Input['type']> = new Set([
  'tick',
  'message',
  'persisted',
  'applied',
  'replicated',
  'peer-waits',
]);

export class InputQueue {
  /** Requests that came one after the other are one input. */
  #mail: (Input | Proposal[])[] = [];
  /** Those at the end of it. */
  #newest: Proposal[] | null = null;

  post(input: Input): void {
    this.#mail.push(input);
    this.#newest = null;
  }

  propose(proposal: Proposal): void {
    if (this.#newest === null) {
      this.#newest = [];
      this.#mail.push(this.#newest);
    }
    this.#newest.push(proposal);
  }

  /** Is anything left for the next turn? */
  get hasPending(): boolean {
    return this.#mail.length > 0;
  }

  /** Everything so far, unless it is too large. `proposals` says what the core gets of requests. */
  take(proposals: Pick<Proposals, 'submit'>, { nowMs }: StepTime): Input[] {
    const mail = this.#mail;
    this.#mail = [];
    this.#newest = null;
    if (mail.every(isInput)) {
      return mail;
    }
    const inputs: Input[] = [];
    let bytes = 0;
    let mayPass = true;
    for (const item of mail) {
      if (!isInput(item)) {
        const countMax = this.hasPending ? 0 : item.length;
        let count = 0;
        for (; count < countMax && bytes < TURN_BYTES; count += 1) {
          bytes += item[count]?.payload.byteLength ?? 0;
        }
        if (count < item.length) {
          this.#mail.push(item.splice(count));
        }
        if (count > 0) {
          inputs.push({ type: 'propose', payloads: proposals.submit(item, nowMs) });
        }
      } else if (!this.hasPending || (mayPass && NEWS.has(item.type))) {
        inputs.push(item);
      } else {
        this.#mail.push(item);
        mayPass &&= item.type === 'read';
      }
    }
    return inputs;
  }
}

function isInput(item: Input | Proposal[]): item is Input {
  return !Array.isArray(item);
}
