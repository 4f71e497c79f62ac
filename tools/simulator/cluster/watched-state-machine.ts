/** A state machine wrapper that reports every operation to the oracles, and can simulate a slow `apply`. */
import type { Entry } from '../../../packages/consensus/src/core/entry.ts';
import type { LogId } from '../../../packages/consensus/src/core/ids.ts';
import type { SnapshotMeta } from '../../../packages/consensus/src/core/message.ts';
import { FailedRequest } from '../../../packages/consensus/src/ports/apply-function.ts';
import type { Codec } from '../../../packages/consensus/src/ports/codec.ts';
import type { StoreIdentity } from '../../../packages/consensus/src/ports/log-store.ts';
import type {
  AppliedState,
  ApplyResult,
  ContentChecksum,
  KeepResponse,
  StateMachine,
  StateRecord,
  StateSnapshot,
  TakeRecords,
} from '../../../packages/consensus/src/ports/state-machine.ts';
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
} from '../kv/kv.ts';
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
  /** Maximum number of entries per `apply` call. It differs between nodes, because results must not depend on it. */
  readonly groupMax: number;
}

/** The value that a read sees during an asynchronous `apply`. No client writes it. */
const HALF_APPLIED = -1;

type Responses = readonly ApplyResult<KvResponse>[];

/** The remaining arguments of `apply`. */
type KeptAndStored = readonly [keep?: KeepResponse | undefined, takeRecords?: TakeRecords | undefined];

/** A state machine that exposes its state. */
export interface KvStateMachine extends StateMachine<KvRequest, KvResponse> {
  readonly state: KvState;
}

export class WatchedStateMachine implements StateMachine<KvRequest, KvResponse> {
  readonly isDurable: boolean;
  readonly records?: () => Iterable<StateRecord>;
  readonly syncInPlace?: () => Promise<number>;
  readonly #process: SimProcess;
  readonly #watcher: StateMachineWatcher;
  readonly #inner: KvStateMachine;
  readonly #groupMax: number;
  #isApplying = false;
  cost: ApplyCost | null = null;

  constructor({ inner, process, watcher, groupMax }: WatchedStateMachineDeps) {
    this.isDurable = inner.isDurable;
    if (inner.records !== undefined) {
      this.records = () => inner.records?.() ?? [];
    }
    if (inner.syncInPlace !== undefined) {
      this.syncInPlace = inner.syncInPlace;
    }
    this.#inner = inner;
    this.#process = process;
    this.#watcher = watcher;
    this.#groupMax = groupMax;
  }

  get state(): ReadonlyMap<string, unknown> {
    return this.#inner.state;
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
    return { value: this.#isApplying ? HALF_APPLIED : value, stateIndex: this.#inner.applied().lastApplied.index };
  }

  async open(codec: Codec<KvRequest, KvResponse>, identity: StoreIdentity): Promise<AppliedState> {
    const applied = await this.#inner.open(codec, identity);
    this.#watcher.started(applied.lastApplied);
    return applied;
  }

  applied(): AppliedState {
    return this.#inner.applied();
  }

  apply(entries: readonly Entry[], ...rest: KeptAndStored): Responses | Promise<Responses> {
    const responses = this.#applyAtCost(entries, rest);
    if (!(responses instanceof Promise)) {
      return responses;
    }
    this.#isApplying = true;
    return responses.finally(() => {
      this.#isApplying = false;
    });
  }

  async checksumOf(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum | null> {
    return (await this.#inner.checksumOf?.(codecId, chunks)) ?? null;
  }

  async snapshot(): Promise<StateSnapshot> {
    const { state } = this.#inner;
    const { lastApplied } = this.#inner.applied();
    const found = { applied: lastApplied, digest: digestOf(state), stateHash: stateHash(state) };
    const snapshot = await this.#inner.snapshot();
    if (snapshot.applied.lastApplied.index === lastApplied.index) {
      this.#watcher.viewed(found);
    }
    return snapshot;
  }

  async verify(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#inner.verify?.(meta, codecId, chunks);
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { divergence } = this;
    await this.#inner.restore(meta, codecId, chunks);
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

  #applyAtCost(entries: readonly Entry[], rest: KeptAndStored): Responses | Promise<Responses> {
    const { cost } = this;
    if (cost === null) {
      return this.#apply(entries, rest);
    }
    const ms = cost.msPerEntry * entries.length;
    if (!cost.isBlocking) {
      return this.#applyLater(entries, rest, ms);
    }
    this.#process.spend(ms);
    return this.#apply(entries, rest);
  }

  async #applyLater(entries: readonly Entry[], rest: KeptAndStored, ms: number): Promise<Responses> {
    await new Promise<void>((resolve) => this.#process.ioAfter(ms, resolve));
    return await this.#apply(entries, rest);
  }

  #apply(entries: readonly Entry[], rest: KeptAndStored): Responses | Promise<Responses> {
    let responses: Responses | Promise<Responses> = [];
    for (let start = 0; start < entries.length; start += this.#groupMax) {
      const group = entries.slice(start, start + this.#groupMax);
      responses = followedBy(responses, () => this.#applyGroup(group, rest));
    }
    return responses;
  }

  #applyGroup(entries: readonly Entry[], [keep, takeRecords]: KeptAndStored): Responses | Promise<Responses> {
    const seen: unknown[] = [];
    const watched: KeepResponse = (logId, response) => {
      seen.push(response);
      return keep === undefined ? response : keep(logId, response);
    };
    const responses = this.#inner.apply(entries, watched, takeRecords);
    if (responses instanceof Promise) {
      return responses.then((ready) => {
        this.#report(entries, seen);
        return ready;
      });
    }
    this.#report(entries, seen);
    return responses;
  }

  #report(entries: readonly Entry[], responses: readonly unknown[]): void {
    for (const [position, entry] of entries.entries()) {
      const response = responses[position];
      this.#watcher.applied({ entry, response: response instanceof FailedRequest ? THREW : response });
    }
  }
}

/** Concatenates two results, and stays synchronous if both are. */
function followedBy(
  before: Responses | Promise<Responses>,
  apply: () => Responses | Promise<Responses>,
): Responses | Promise<Responses> {
  if (before instanceof Promise) {
    return before.then(async (ready) => ready.concat(await apply()));
  }
  const responses = apply();
  if (responses instanceof Promise) {
    return responses.then((ready) => before.concat(ready));
  }
  return before.concat(responses);
}
