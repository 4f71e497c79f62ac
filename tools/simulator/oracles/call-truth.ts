/**
 * Every call settles once and accurately (§8): a failed write is never applied, and a successful write returns the
 * response that the state machine produced. Any other outcome must be reported as unknown.
 */
import type { SettledCall, StartedCall } from '../observation/client-call.ts';
import type { CommittedLog } from '../observation/committed-log.ts';
import { check, type Oracle } from './oracle.ts';

const TRUTH = 'call results are accurate';
const ONCE = 'calls settle once';

export class CallTruth implements Oracle {
  readonly #committed: CommittedLog;
  readonly #open = new Map<number, StartedCall>();
  /** Failed writes, none of which may ever be committed. */
  readonly #failed: SettledCall[] = [];

  constructor(committed: CommittedLog) {
    this.#committed = committed;
  }

  called(call: StartedCall): void {
    check(!this.#open.has(call.id), ONCE, () => `call ${call.id} is made twice`);
    this.#open.set(call.id, call);
  }

  returned(call: SettledCall): void {
    check(this.#open.delete(call.id), ONCE, () => `call ${call.id} settled twice`);
    if (call.input.type !== 'write') {
      return;
    }
    if (call.outcome === 'failed') {
      this.#failed.push(call);
      this.#checkFailed(call);
    }
    if (call.outcome === 'ok') {
      this.#checkResponse(call);
    }
  }

  ended(): void {
    for (const call of this.#failed) {
      this.#checkFailed(call);
    }
    for (const { id, node, callMs } of this.#open.values()) {
      check(false, ONCE, () => `call ${id}, made on node ${node} at ${callMs} ms, never settled`);
    }
  }

  #checkFailed({ id, node, input, error }: SettledCall): void {
    if (input.type !== 'write') {
      return;
    }
    const index = this.#committed.indexOf(input.request.callId);
    check(index === null, TRUTH, () => `call ${id} on node ${node} failed with ${error}, but is committed at ${index}`);
  }

  #checkResponse({ id, node, input, output }: SettledCall): void {
    if (input.type !== 'write' || output?.type !== 'written') {
      return;
    }
    const known = this.#committed.at(this.#committed.indexOf(input.request.callId) ?? 0);
    const isSame = known !== undefined && known.response === output.response;
    check(
      isSame,
      TRUTH,
      () => `node ${node} returned ${String(output.response)} for call ${id}, expected ${String(known?.response)}`,
    );
  }
}
