/** The oracle interface. An oracle observes a run and checks one property. */
import type { LogId, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Message, SnapshotMeta } from '../../../packages/consensus/src/core/message.ts';
import type { SettledCall, StartedCall } from '../observation/client-call.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { AppliedEntry, NodeView } from '../observation/node-view.ts';

/** A violated property, with details. */
export class SafetyViolation extends Error {
  readonly property: string;

  constructor(property: string, details: string) {
    super(`${property}: ${details}`);
    this.name = 'SafetyViolation';
    this.property = property;
  }
}

/** A snapshot that a state machine has restored. */
export interface RestoredState {
  readonly meta: SnapshotMeta;
  /** The hash of all requests ever applied to the state. */
  readonly digest: number;
  /** The hash of the state itself. */
  readonly stateHash: number;
  /** True if the previous state had diverged or was fenced, in which case an older snapshot may replace it. */
  readonly isOtherState: boolean;
}

/** Any method may throw a `SafetyViolation`. No method may modify its arguments. */
export interface Oracle {
  /** A callback of the process and all its microtasks have finished. */
  settled?(node: NodeView): void;
  /** The node sends a message. */
  sent?(node: NodeView, to: NodeId, message: Message): void;
  /** A forged message arrives. */
  forged?(message: Message): void;
  /** A write is passed to the log store. `node.log` already includes it. */
  issued?(node: NodeView, write: LogWrite): void;
  /** The log store has acknowledged a write. `node.disk` already includes it. */
  durable?(node: NodeView, write: LogWrite): void;
  /** A committed LogId is passed to the log store. */
  committing?(node: NodeView): void;
  /** A new process has opened the log. `isExplained` is true if the contents match the recorded writes. */
  opened?(node: NodeView, isExplained: boolean): void;
  /** The state machine has been opened, at the given applied position. */
  started?(node: NodeView, applied: LogId): void;
  applied?(node: NodeView, applied: AppliedEntry): void;
  restored?(node: NodeView, restored: RestoredState): void;
  /** The state machine has started a snapshot. */
  viewed?(
    node: NodeView,
    state: { readonly applied: LogId; readonly digest: number; readonly stateHash: number },
  ): void;
  called?(call: StartedCall): void;
  returned?(call: SettledCall): void;
  /** The run is over, and no calls are in flight. */
  ended?(): void;
}

export function check(condition: boolean, property: string, details: () => string): void {
  if (!condition) {
    throw new SafetyViolation(property, details());
  }
}
