/** The inputs of a Raft group that are waiting for the next step of its core, in order of arrival. */
import type { Input, StepTime } from '../core/input.ts';
import type { Proposal, Proposals } from './proposals.ts';

/**
 * A step stops taking proposals once their payloads total this size; the rest are deferred to the next step. The limit
 * keeps steps short: every byte is copied and checksummed for the disk and for each peer, and no heartbeat is sent in
 * the meantime.
 */
const STEP_BYTES_MAX: number = 1024 * 1024;

/**
 * These inputs may overtake deferred proposals and reads, but no other deferred input. Otherwise a backlog would keep
 * the leader from sending heartbeats and processing acknowledgements.
 */
const PRIORITY_INPUTS: ReadonlySet<Input['type']> = new Set([
  'tick',
  'message',
  'persisted',
  'applied',
  'replicated',
  'peer-waits',
]);

export class InputQueue {
  /** Consecutive proposals are grouped. */
  #queue: (Input | Proposal[])[] = [];
  /** The group that the next proposal joins; `null` if that proposal must start a new group. */
  #openGroup: Proposal[] | null = null;

  post(input: Input): void {
    this.#queue.push(input);
    this.#openGroup = null;
  }

  propose(proposal: Proposal): void {
    if (this.#openGroup === null) {
      this.#openGroup = [];
      this.#queue.push(this.#openGroup);
    }
    this.#openGroup.push(proposal);
  }

  /** True if inputs are left for the next step. */
  get hasPending(): boolean {
    return this.#queue.length > 0;
  }

  /**
   * Removes and returns the inputs for one step. Each proposal becomes a `propose` input, except for the
   * proposals that `proposals.submit` drops because they have ended or timed out.
   */
  take(proposals: Pick<Proposals, 'submit'>, { nowMs }: StepTime): Input[] {
    const queue = this.#queue;
    this.#queue = [];
    this.#openGroup = null;
    if (queue.every(isInput)) {
      return queue;
    }
    const inputs: Input[] = [];
    let bytes = 0;
    let mayOvertake = true;
    for (const item of queue) {
      if (!isInput(item)) {
        const countMax = this.hasPending ? 0 : item.length;
        let count = 0;
        for (; count < countMax && bytes < STEP_BYTES_MAX; count += 1) {
          bytes += item[count]?.payload.byteLength ?? 0;
        }
        if (count < item.length) {
          this.#queue.push(item.splice(count));
        }
        if (count > 0) {
          for (const payload of proposals.submit(item, nowMs)) {
            inputs.push({ type: 'propose', payload, count: 1 });
          }
        }
      } else if (!this.hasPending || (mayOvertake && PRIORITY_INPUTS.has(item.type))) {
        inputs.push(item);
      } else {
        this.#queue.push(item);
        mayOvertake &&= item.type === 'read';
      }
    }
    return inputs;
  }
}

function isInput(item: Input | Proposal[]): item is Input {
  return !Array.isArray(item);
}
