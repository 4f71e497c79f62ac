/** Dispatches events to all oracles. A violation is recorded rather than thrown, so that the node cannot catch it. */
import type { LogId, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { SettledCall, StartedCall } from '../observation/client-call.ts';
import { CommittedLog } from '../observation/committed-log.ts';
import { KnownEntries } from '../observation/entries.ts';
import type { LogImage, LogWrite } from '../observation/log-image.ts';
import type { AppliedEntry, NodeView } from '../observation/node-view.ts';
import { ApplyOnce } from './apply-once.ts';
import { CallOrder } from './call-order.ts';
import { CallTruth } from './call-truth.ts';
import { DurableLog } from './durable-log.ts';
import { DurablePromises } from './durable-promises.ts';
import { ElectionSafety } from './election-safety.ts';
import { KeptPromises } from './kept-promises.ts';
import { LeaderAppendOnly } from './leader-append-only.ts';
import { LeaderCompleteness } from './leader-completeness.ts';
import { LogMatching } from './log-matching.ts';
import { LogTime } from './log-time.ts';
import { MembershipSafety } from './membership-safety.ts';
import { Monotonic } from './monotonic.ts';
import { type Oracle, type RestoredState, SafetyViolation } from './oracle.ts';
import { ReadSafety } from './read-safety.ts';
import { ReadyVoters } from './ready-voters.ts';
import { StateMachineSafety } from './state-machine-safety.ts';
import { TrueMatch } from './true-match.ts';

export interface OracleBoardDeps {
  readonly nodeOf: (id: NodeId) => NodeView | undefined;
  /** Returns all disks that a node has ever had. */
  readonly disksOf: (id: NodeId) => readonly LogImage[];
  readonly onViolation: (violation: SafetyViolation) => void;
  /** True if the clients use sessions, which promise no order. */
  readonly hasSessions?: boolean;
  /** These receive the same events as the oracles. */
  readonly observers?: readonly Oracle[];
}

export class OracleBoard implements Required<Oracle> {
  readonly elections: ElectionSafety = new ElectionSafety();
  readonly promises: KeptPromises = new KeptPromises();
  readonly committed: CommittedLog = new CommittedLog();
  readonly known: KnownEntries = new KnownEntries();
  readonly #oracles: readonly Oracle[];
  readonly #onViolation: (violation: SafetyViolation) => void;
  readonly #listening: { readonly [Hook in keyof Oracle]-?: readonly Oracle[] };
  #violation: SafetyViolation | null = null;

  constructor({ nodeOf, disksOf, onViolation, hasSessions = false, observers = [] }: OracleBoardDeps) {
    const { committed, known } = this;
    this.#onViolation = onViolation;
    this.#oracles = [
      this.elections,
      new DurablePromises(),
      this.promises,
      new LogMatching(known),
      // Fills the committed log, so it must precede the oracles that read it.
      new StateMachineSafety({ committed, known, disksOf }),
      new LeaderAppendOnly(),
      new TrueMatch(nodeOf),
      new LeaderCompleteness(committed),
      new Monotonic(),
      new MembershipSafety(committed),
      new ReadyVoters(),
      new LogTime(),
      new DurableLog(committed),
      new ApplyOnce(),
      ...(hasSessions ? [] : [new CallOrder()]),
      new ReadSafety(committed),
      new CallTruth(committed),
      ...observers,
    ];
    const listeners = (hook: keyof Oracle): readonly Oracle[] =>
      this.#oracles.filter((oracle) => oracle[hook] !== undefined);
    this.#listening = {
      settled: listeners('settled'),
      sent: listeners('sent'),
      forged: listeners('forged'),
      issued: listeners('issued'),
      durable: listeners('durable'),
      committing: listeners('committing'),
      opened: listeners('opened'),
      started: listeners('started'),
      applied: listeners('applied'),
      restored: listeners('restored'),
      viewed: listeners('viewed'),
      called: listeners('called'),
      returned: listeners('returned'),
      ended: listeners('ended'),
    };
  }

  /** The first violation found. */
  get violation(): SafetyViolation | null {
    return this.#violation;
  }

  settled(node: NodeView): void {
    this.#watch('settled', (oracle) => oracle.settled?.(node));
  }

  sent(node: NodeView, to: NodeId, message: Message): void {
    this.#watch('sent', (oracle) => oracle.sent?.(node, to, message));
  }

  forged(message: Message): void {
    this.#watch('forged', (oracle) => oracle.forged?.(message));
  }

  issued(node: NodeView, write: LogWrite): void {
    this.#watch('issued', (oracle) => oracle.issued?.(node, write));
  }

  durable(node: NodeView, write: LogWrite): void {
    this.#watch('durable', (oracle) => oracle.durable?.(node, write));
  }

  committing(node: NodeView): void {
    this.#watch('committing', (oracle) => oracle.committing?.(node));
  }

  opened(node: NodeView, isExplained: boolean): void {
    this.#watch('opened', (oracle) => oracle.opened?.(node, isExplained));
  }

  started(node: NodeView, applied: LogId): void {
    this.#watch('started', (oracle) => oracle.started?.(node, applied));
  }

  applied(node: NodeView, applied: AppliedEntry): void {
    this.#watch('applied', (oracle) => oracle.applied?.(node, applied));
  }

  restored(node: NodeView, restored: RestoredState): void {
    this.#watch('restored', (oracle) => oracle.restored?.(node, restored));
  }

  viewed(
    node: NodeView,
    state: { readonly applied: LogId; readonly digest: number; readonly stateHash: number },
  ): void {
    this.#watch('viewed', (oracle) => oracle.viewed?.(node, state));
  }

  called(call: StartedCall): void {
    this.#watch('called', (oracle) => oracle.called?.(call));
  }

  returned(call: SettledCall): void {
    this.#watch('returned', (oracle) => oracle.returned?.(call));
  }

  ended(): void {
    this.#watch('ended', (oracle) => oracle.ended?.());
  }

  #watch(hook: keyof Oracle, notify: (oracle: Oracle) => void): void {
    if (this.#violation !== null) {
      return;
    }
    try {
      for (const oracle of this.#listening[hook]) {
        notify(oracle);
      }
    } catch (error) {
      this.#violation =
        error instanceof SafetyViolation
          ? error
          : new SafetyViolation(
              'oracles work',
              error instanceof Error ? (error.stack ?? error.message) : String(error),
            );
      this.#onViolation(this.#violation);
    }
  }
}
