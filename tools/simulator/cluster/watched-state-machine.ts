/** A state machine wrapper that reports every operation to the oracles, and can simulate a slow `apply`. */

import { FailedRequest } from '../../../packages/consensus/src/base/ports/apply-function.ts';
import type { StoreIdentity } from '../../../packages/consensus/src/base/ports/log-store.ts';
import type {
  AppliedState,
  Command,
  Commands,
  InPlaceSnapshot,
  SizedChecksum,
  SnapshotFormat,
  StateMachine,
  StateRecord,
  StateSnapshot,
} from '../../../packages/consensus/src/base/ports/state-machine.ts';
import { blankEntry, normalEntry } from '../../../packages/consensus/src/core/entry.ts';
import { type LogId, NO_LOG_ID } from '../../../packages/consensus/src/core/ids.ts';
import type { SnapshotMeta } from '../../../packages/consensus/src/core/message.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import {
  digestOf,
  isListKey,
  type KvRequest,
  type KvResponse,
  type KvState,
  type KvValue,
  listOf,
  registerOf,
  stateHash,
  THREW,
  WRONG_KEY,
} from '../../../test/support/kv.ts';
import { kvCodec } from '../kv/kv-codec.ts';
import type { AppliedEntry } from '../observation/node-view.ts';
import type { RestoredState } from '../oracles/oracle.ts';

export interface StateMachineWatcher {
  started(applied: LogId): void;
  applied(applied: AppliedEntry): void;
  viewed(state: { readonly applied: LogId; readonly digest: number; readonly stateHash: number }): void;
  restored(restored: RestoredState): void;
}

/** The simulated cost of applying entries. */
export interface ApplyCost {
  readonly msPerEntry: number;
  /** If true, `apply` blocks the event loop. Otherwise it waits asynchronously. */
  readonly isBlocking: boolean;
}

export interface WatchedStateMachineDeps {
  readonly inner: KvStateMachine;
  readonly process: SimProcess;
  readonly watcher: StateMachineWatcher;
  /** Maximum number of commands per `apply` call. It differs between nodes, because results must not depend on it. */
  readonly groupMax: number;
}

/** The value that a read sees during an asynchronous `apply`. No client writes it. */
const HALF_APPLIED = -1;

type KvCommands = Commands<KvRequest, KvResponse>;

/** A state machine that exposes its state. */
export interface KvStateMachine extends StateMachine<KvRequest, KvResponse> {
  readonly state: KvState;
}

export class WatchedStateMachine implements StateMachine<KvRequest, KvResponse> {
  readonly isDurable: boolean;
  readonly records?: () => Iterable<StateRecord>;
  readonly snapshotFormat: SnapshotFormat;
  readonly checksum?: () => Promise<SizedChecksum | null>;
  readonly inPlaceSnapshot?: InPlaceSnapshot;
  readonly #process: SimProcess;
  readonly #watcher: StateMachineWatcher;
  readonly #inner: KvStateMachine;
  readonly #groupMax: number;
  #lastApplied: LogId = NO_LOG_ID;
  #isApplying = false;
  cost: ApplyCost | null = null;

  constructor({ inner, process, watcher, groupMax }: WatchedStateMachineDeps) {
    this.isDurable = inner.isDurable;
    if (inner.records !== undefined) {
      this.records = () => inner.records?.() ?? [];
    }
    if (inner.checksum !== undefined) {
      this.checksum = inner.checksum.bind(inner);
    }
    if (inner.inPlaceSnapshot !== undefined) {
      this.inPlaceSnapshot = inner.inPlaceSnapshot;
    }
    this.snapshotFormat = inner.snapshotFormat ?? {};
    this.#inner = inner;
    this.#process = process;
    this.#watcher = watcher;
    this.#groupMax = groupMax;
  }

  get state(): ReadonlyMap<string, unknown> {
    return this.#inner.state;
  }

  get lastApplied(): LogId {
    return this.#lastApplied;
  }

  /** The value injected by `diverge`, or `null` if the state has not diverged. */
  get divergence(): KvValue | null {
    return this.#inner.state.get(WRONG_KEY) ?? null;
  }

  /** Modifies the state without a request. */
  diverge(what: number): void {
    this.#inner.state.set(WRONG_KEY, what);
  }

  /** Returns a register's value or a copy of a list. While entries are being applied, it returns an invalid value. */
  query(key: string): { readonly value: KvResponse | readonly number[]; readonly stateIndex: number } {
    const stored = this.#inner.state.get(key);
    const value = isListKey(key) ? [...listOf(stored)] : registerOf(stored);
    return { value: this.#isApplying ? HALF_APPLIED : value, stateIndex: this.#lastApplied.index };
  }

  async open(identity: StoreIdentity): Promise<AppliedState | undefined> {
    const applied = (await this.#inner.open(identity)) ?? undefined;
    this.#lastApplied = applied?.lastApplied ?? NO_LOG_ID;
    this.#watcher.started(this.#lastApplied);
    return applied;
  }

  apply(commands: KvCommands): void | Promise<void> {
    const pending = this.#applyAtCost(commands);
    if (pending === undefined) {
      return;
    }
    this.#isApplying = true;
    return pending.finally(() => {
      this.#isApplying = false;
    });
  }

  snapshot(applied: AppliedState): Promise<StateSnapshot> {
    const { state } = this.#inner;
    this.#watcher.viewed({ applied: applied.lastApplied, digest: digestOf(state), stateHash: stateHash(state) });
    return this.#inner.snapshot(applied);
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { divergence } = this;
    await this.#inner.restore(meta, codecId, chunks);
    this.#lastApplied = meta.lastLogId;
    const { state } = this.#inner;
    this.#watcher.restored({
      meta,
      digest: digestOf(state),
      stateHash: stateHash(state),
      isOtherState: this.divergence !== divergence,
    });
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  #applyAtCost(commands: KvCommands): void | Promise<void> {
    const { cost } = this;
    const group = new CommandGroup(commands, this.#groupMax);
    const pending = this.#inner.apply(group);
    if (pending === undefined) {
      return this.#finish(group, cost, this.#lastApplied.index);
    }
    // The node sizes its calls by the time until `apply` returns, so the entries executed by now must block it now.
    const paidIndex = cost?.isBlocking ? group.applied.lastApplied.index : this.#lastApplied.index;
    if (cost?.isBlocking) {
      this.#process.spend(cost.msPerEntry * (paidIndex - this.#lastApplied.index));
    }
    return pending.then(() => this.#finish(group, cost, paidIndex));
  }

  /** Reports the group, then spends the time that its entries after `paidIndex` cost. */
  #finish(group: CommandGroup, cost: ApplyCost | null, paidIndex: number): void | Promise<void> {
    const before = this.#lastApplied.index;
    const { lastApplied, lastTimeMs } = group.applied;
    this.#lastApplied = lastApplied;
    // An index without a command is reported as a blank entry.
    for (let index = before + 1; index <= lastApplied.index; index += 1) {
      const blank = { entry: blankEntry({ ...lastApplied, index }, lastTimeMs), response: undefined };
      this.#watcher.applied(group.executed.get(index) ?? blank);
    }
    if (cost === null) {
      return;
    }
    const ms = cost.msPerEntry * (lastApplied.index - paidIndex);
    return cost.isBlocking ? this.#process.spend(ms) : new Promise((resolve) => this.#process.ioAfter(ms, resolve));
  }
}

/** Passes on a limited number of commands, and records them with their responses. */
class CommandGroup implements KvCommands {
  readonly executed = new Map<number, AppliedEntry>();
  readonly #commands: KvCommands;
  readonly #countMax: number;
  #current: AppliedEntry['entry'] | null = null;

  constructor(commands: KvCommands, countMax: number) {
    this.#commands = commands;
    this.#countMax = countMax;
  }

  get applied(): AppliedState {
    return this.#commands.applied;
  }

  get clusterVersion(): number {
    return this.#commands.clusterVersion;
  }

  next(): Command<KvRequest> | null {
    const command = this.executed.size < this.#countMax ? this.#commands.next() : null;
    if (command !== null) {
      const { logId, timeMs } = command.context;
      this.#current = normalEntry({ ...logId }, timeMs, kvCodec.encodeRequest(command.request));
    }
    return command;
  }

  respond(response: KvResponse | FailedRequest): void {
    this.#commands.respond(response);
    if (this.#current !== null) {
      const applied = { entry: this.#current, response: response instanceof FailedRequest ? THREW : response };
      this.executed.set(this.#current.logId.index, applied);
    }
  }

  reportDifference(description: string): void {
    this.#commands.reportDifference(description);
  }

  changedRecords(): Iterable<StateRecord> {
    return this.#commands.changedRecords();
  }
}
