/**
 * Reads are never stale (§8, thesis §6.4): a ReadIndex or lease read reflects everything that any client observed
 * before the read began. Every read returns the value that the committed log implies.
 */
import type { LogIndex } from '../../../packages/consensus/src/core/ids.ts';
import type { SettledCall, StartedCall } from '../observation/client-call.ts';
import type { CommittedLog } from '../observation/committed-log.ts';
import { check, type Oracle } from './oracle.ts';

const FRESH = 'reads are linearizable';
const TRUE = 'reads match the log';

export class ReadSafety implements Oracle {
  readonly #committed: CommittedLog;
  /** The highest index whose effect a client has observed. */
  #observedIndex: LogIndex = 0;
  /** The value of `observedIndex` when each open call began. */
  readonly #observedBefore = new Map<number, LogIndex>();

  constructor(committed: CommittedLog) {
    this.#committed = committed;
  }

  called({ id }: StartedCall): void {
    this.#observedBefore.set(id, this.#observedIndex);
  }

  returned(call: SettledCall): void {
    const observedBefore = this.#observedBefore.get(call.id) ?? 0;
    this.#observedBefore.delete(call.id);
    if (call.outcome !== 'ok' || call.output === null) {
      return;
    }
    if (call.input.type === 'write') {
      this.#written(call, observedBefore);
    } else {
      this.#read(call, observedBefore);
    }
  }

  /** Checks that the write's log index respects the real-time order of calls. */
  #written(call: SettledCall, observedBefore: LogIndex): void {
    if (call.input.type !== 'write') {
      return;
    }
    const index = this.#committed.indexOf(call.input.request.callId);
    if (index === null) {
      return;
    }
    check(
      index > observedBefore,
      FRESH,
      () => `call ${call.id} is at ${index}, before ${observedBefore}, which was observed before it began`,
    );
    this.#observedIndex = Math.max(this.#observedIndex, index);
  }

  #read(call: SettledCall, observedBefore: LogIndex): void {
    const { input, output, id, node } = call;
    if (input.type !== 'read' || output?.type !== 'read') {
      return;
    }
    const { stateIndex, value } = output;
    const expected = this.#committed.valueAt(input.key, stateIndex);
    const isTrue = JSON.stringify(expected) === JSON.stringify(value);
    check(
      isTrue,
      TRUE,
      () =>
        `node ${node} reads ${JSON.stringify(value)} of ${input.key} at ${stateIndex}, not ${JSON.stringify(expected)}`,
    );
    if (input.level === 'at-least') {
      check(
        stateIndex >= input.atLeast,
        FRESH,
        () => `call ${id} reads ${stateIndex}, wanted at least ${input.atLeast}`,
      );
    }
    if (input.level !== 'linearizable' && input.level !== 'lease') {
      return;
    }
    check(stateIndex >= observedBefore, FRESH, () => {
      return `the ${input.level} read ${id} on node ${node} sees ${stateIndex}, but ${observedBefore} was observed before it began`;
    });
    this.#observedIndex = Math.max(this.#observedIndex, stateIndex);
  }
}
