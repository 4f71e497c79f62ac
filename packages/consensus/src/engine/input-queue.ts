/** The inputs of a group that are waiting for its next step, in order of arrival. */
import type { Input, StepTime } from '../core/input.ts';
import type { Proposal, Proposals } from './proposals.ts';

/**
 * A step takes proposals until they reach this size, and at least one. Every byte is copied and checksummed for the
 * disk and for each peer, and heartbeats wait in the meantime.
 */
const STEP_BYTES_MAX: number = 1024 * 1024;

/**
 * Protocol and I/O events bypass deferred proposals and reads. Otherwise a backlog would keep the leader from sending
 * heartbeats and processing acknowledgements.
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
  /** Consecutive proposals are grouped into one input. */
  #queue: (Input | Proposal[])[] = [];
  /** The group of proposals at the end of the queue, if there is one. */
  #newest: Proposal[] | null = null;

  post(input: Input): void {
    this.#queue.push(input);
    this.#newest = null;
  }

  propose(proposal: Proposal): void {
    if (this.#newest === null) {
      this.#newest = [];
      this.#queue.push(this.#newest);
    }
    this.#newest.push(proposal);
  }

  /** True if inputs are left for the next step. */
  get hasPending(): boolean {
    return this.#queue.length > 0;
  }

  /** Removes the inputs for one step. `proposals.submit` filters each group of proposals and returns its payloads. */
  take(proposals: Pick<Proposals, 'submit'>, { nowMs }: StepTime): Input[] {
    const queue = this.#queue;
    this.#queue = [];
    this.#newest = null;
    if (queue.every(isInput)) {
      return queue;
    }
    const inputs: Input[] = [];
    let bytes = 0;
    let mayPass = true;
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
          inputs.push({ type: 'propose', payloads: proposals.submit(item, nowMs) });
        }
      } else if (!this.hasPending || (mayPass && PRIORITY_INPUTS.has(item.type))) {
        inputs.push(item);
      } else {
        this.#queue.push(item);
        mayPass &&= item.type === 'read';
      }
    }
    return inputs;
  }
}

function isInput(item: Input | Proposal[]): item is Input {
  return !Array.isArray(item);
}
