/**
 * Limits the size of a state in memory. All replicas of a group grow at the same rate, so a state that outgrew the heap would end
 * their hosts at the same moment, with all other groups on them.
 *
 * The leader measures the state now and then, and rejects requests before they reach the log while the last result is above the
 * limit. Neither the estimate nor the limit can therefore make the replicas differ.
 */

import { getHeapStatistics } from 'node:v8';
import { type LogIndex, NoSpaceError } from 'zlayer-consensus';
import type { ReplicaHandle } from 'zlayer-consensus/extension';
import type { StateMachine } from 'zlayer-consensus/ports';

/** Receiving a snapshot or trying a migration needs a second copy of the state, and the host has other groups. */
const HEAP_SHARE = 1 / 8;

/** The state is measured again once it may have grown by this share of its size, which counts as at least `SIZE_MIN_BYTES`. */
const GROWTH_SHARE = 1 / 4;
const SIZE_MIN_BYTES = 64 * 1024;

/** Without such growth, the next measurement waits this many times as long as the last one took, as a checksum does. */
const COST_FACTOR = 50;

interface LimitedGroup {
  readonly label: string;
  readonly maxBytes: () => number;
}

export function defaultMaxBytes(): number {
  return Math.floor(getHeapStatistics().heap_size_limit * HEAP_SHARE);
}

/** Makes a replica that is starting enforce `maxBytes`, if its state is in memory. The result tells whether it is full. */
export async function limitSize(
  handle: ReplicaHandle,
  machine: Pick<StateMachine<unknown, unknown>, 'estimateBytes'>,
  group: LimitedGroup,
): Promise<() => boolean> {
  const estimate = machine.estimateBytes?.bind(machine);
  if (estimate !== undefined && group.maxBytes() !== Number.POSITIVE_INFINITY) {
    const limit = new SizeLimit(handle, estimate, group);
    // Measure before the first request. Otherwise a group that hibernates after each request would never be limited.
    await limit.measure();
    // A migration is exempt, so that a full group can still be read after a release.
    handle.extend({ checkProposal: (requestBytes, isVersionChange) => isVersionChange || limit.check(requestBytes) });
    return () => limit.isFull;
  }
  return () => false;
}

class SizeLimit {
  readonly #handle: ReplicaHandle;
  readonly #estimate: (limitBytes: number) => Promise<number>;
  readonly #group: LimitedGroup;
  #maxBytes: number;
  /** The last measurement, the position at which it began, and the size above which it stopped counting. */
  #measured: { readonly bytes: number; readonly index: LogIndex; readonly limitBytes: number } | null = null;
  /** The growth per entry between the last two measurements. A short request may add far more than its own size. */
  #bytesPerEntry = 0;
  /** The growth that the requests since the last measurement began may have caused. */
  #addedBytes = 0;
  #dueMs = 0;
  #isMeasuring = false;

  constructor(handle: ReplicaHandle, estimate: (limitBytes: number) => Promise<number>, group: LimitedGroup) {
    this.#handle = handle;
    this.#estimate = estimate;
    this.#group = group;
    this.#maxBytes = group.maxBytes();
  }

  get isFull(): boolean {
    return (this.#measured?.bytes ?? 0) > this.#maxBytes;
  }

  async measure(): Promise<void> {
    const { clock, config } = this.#handle.env;
    const { index } = this.#handle.appliedLogId;
    const startedMs = clock.nowMs();
    this.#isMeasuring = true;
    this.#addedBytes = 0;
    const limitBytes = this.#maxBytes;
    const bytes = await this.#estimate(limitBytes);
    const previous = this.#measured;
    this.#bytesPerEntry = previous?.limitBytes !== limitBytes ? 0 : (bytes - previous.bytes) / (index - previous.index);
    this.#measured = { bytes, index, limitBytes };
    this.#dueMs = clock.nowMs() + Math.max(COST_FACTOR * (clock.nowMs() - startedMs), config.heartbeatIntervalMs);
    this.#isMeasuring = false;
  }

  /**
   * The leader calls this before it appends a request.
   * @throws NoSpaceError, without `nodes`
   */
  check(requestBytes: number): void {
    const { clock, fail } = this.#handle.env;
    if (this.#measured !== null && this.#measured.bytes > this.#maxBytes) {
      // The limit may have been raised. It is read here too, because a group that keeps rejecting writes never hibernates.
      this.#maxBytes = this.#group.maxBytes();
    }
    const { bytes = 0, index, limitBytes = 0 } = this.#measured ?? {};
    const { isFull } = this;
    const hasGrown = this.#addedBytes >= GROWTH_SHARE * Math.min(Math.max(bytes, SIZE_MIN_BYTES), this.#maxBytes);
    const hasChanged = this.#handle.appliedLogId.index !== index;
    const isDue = hasChanged && (isFull || hasGrown || clock.nowMs() >= this.#dueMs);
    if (!this.#isMeasuring && (isDue || limitBytes !== this.#maxBytes)) {
      this.measure().catch(fail);
    }
    if (isFull) {
      const problem = `the state of ${this.#group.label} takes more than ${this.#maxBytes} bytes of memory (maxBytes)`;
      throw new NoSpaceError([], 0, `write rejected: ${problem}; raise the limit of its kind, or delete the group`);
    }
    this.#addedBytes += Math.max(requestBytes, this.#bytesPerEntry);
  }
}
