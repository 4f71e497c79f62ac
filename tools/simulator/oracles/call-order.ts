/** The writes of one process are applied in the order of their calls, whatever outcome their callers saw. */
import type { LogIndex, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { kvCodec } from '../kv/kv-codec.ts';
import type { StartedCall } from '../observation/client-call.ts';
import type { AppliedEntry, NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'applied in call order';

/** One run of a node, between two restarts. */
interface Process {
  readonly node: NodeId;
  /** Call IDs increase with each call. */
  lastAppliedCallId: number;
}

export class CallOrder implements Oracle {
  readonly #running = new Map<NodeId, Process>();
  readonly #processOf = new Map<number, Process>();
  #checkedIndex: LogIndex = 0;

  started({ id }: NodeView): void {
    this.#running.delete(id);
  }

  called({ node, input }: StartedCall): void {
    if (input.type === 'write') {
      const process = this.#running.getOrInsertComputed(node, () => ({ node, lastAppliedCallId: 0 }));
      this.#processOf.set(input.request.callId, process);
    }
  }

  applied(_node: NodeView, { entry: { kind, logId, payload } }: AppliedEntry): void {
    if (kind !== 'normal' || logId.index <= this.#checkedIndex) {
      return;
    }
    this.#checkedIndex = logId.index;
    const { callId } = kvCodec.decodeRequest(payload);
    const process = this.#processOf.get(callId);
    if (process !== undefined) {
      const { node, lastAppliedCallId: later } = process;
      check(callId > later, PROPERTY, () => `call ${callId} of node ${node} is applied after its call ${later}`);
      process.lastAppliedCallId = callId;
    }
  }
}
