/** The state as a state machine of zlayer-consensus, wherever its tables are. */
import {
  type AppliedState,
  type Codec,
  type ContentChecksum,
  type SnapshotMeta,
  type StateMachine,
  type StateSnapshot,
  StorageError,
  type StoreIdentity,
  type StoreOptions,
} from 'zlayer-consensus';
import { applyRecovery, applyRequests, type OnApplied } from '../core/apply-request.ts';
import { checkRequest } from '../core/check-request.ts';
import type {
  RangeRequest,
  RangeResponse,
  Request,
  Response,
  SingleRequest,
  SingleResponse,
  TransactionRequest,
  TransactionResponse,
} from '../core/requests.ts';
import { keyBytes } from '../core/rows.ts';
import { readTransaction } from '../core/run-operation.ts';
import { runRange } from '../core/run-range.ts';
import { hasOtherLayout, type LeaseState, StateReader } from '../core/state.ts';
import type { ReadTables, Tables } from '../core/tables.ts';
import { type Ports, SYSTEM_PORTS } from '../system/system-ports.ts';
import { ChangeFeed, type Watch, type WatchOptions } from '../watch/change-feed.ts';
import type { WatchRequest } from '../watch/watcher.ts';

/** Follows the leases of a state, without reading them all again and again. */
export interface LeaseTracker {
  /** These are all there are. */
  reset(leases: readonly LeaseState[]): void;
  /** One was granted, renewed, or has ended: then there is no state. Called within an apply; must not throw. */
  change(lease: bigint, state: LeaseState | undefined): void;
}

export type Apply = (tables: Tables, request: Request) => Response;

/** A state machine that applies requests to tables, and shows them. */
export interface TablesMachine extends StateMachine<Request, Response> {
  readonly snapshotFormats: readonly string[];
  readonly verify: NonNullable<StateMachine<Request, Response>['verify']>;
  readonly checksumOf: NonNullable<StateMachine<Request, Response>['checksumOf']>;
  /** The tables can be used until `read` returns. */
  readTables<T>(read: (tables: ReadTables) => T): T;
}

/**
 * Made by `memoryStateMachine` or `diskStateMachine`.
 *
 * @example
 * ```ts
 * const state = memoryStateMachine();
 * const node = await new ConsensusNodeBuilder(1, 'node-1').buildWith(new MemStorage(), state, network);
 * await node.propose({ type: 'put', key: Buffer.from('a'), value: Buffer.from('1') });
 * const { keyValues } = await node.read((state) => state.range({ type: 'range', key: Buffer.from('a') }));
 * ```
 */
export class CoordinationStateMachine implements StateMachine<Request, Response, CoordinationStateMachine> {
  readonly isDurable: boolean;
  readonly records?: NonNullable<TablesMachine['records']>;
  readonly #machine: TablesMachine;
  readonly #feed: ChangeFeed;
  #leaseTracker: LeaseTracker | null = null;
  /** Set while a recovery is applied: only then may a compaction name a future revision, which it skips to. */
  #bumpRevision: number | undefined;

  constructor(makeMachine: (apply: Apply) => TablesMachine, { timers }: Pick<Ports, 'timers'> = SYSTEM_PORTS) {
    this.#feed = new ChangeFeed({ timers, readState: (read) => this.#read(read) });
    const onApplied: OnApplied = (applied, request, response) => {
      this.#feed.onApplied(applied, response);
      for (const lease of leasesIn(request)) {
        this.#leaseTracker?.change(lease, applied.lease(lease));
      }
    };
    this.#machine = makeMachine((tables, request) => {
      if (this.#bumpRevision !== undefined && request.type === 'compact' && request.revision === this.#bumpRevision) {
        this.#bumpRevision = undefined;
        const revision = applyRecovery(tables, request.revision);
        this.#feed.interrupt();
        return { type: 'done', revision };
      }
      if (request.type === 'batch') {
        return { type: 'batch', responses: applyRequests(tables, request.requests, onApplied) };
      }
      // A cast: there is a response for each request.
      return applyRequests(tables, [request], onApplied)[0] as SingleResponse;
    });
    this.isDurable = this.#machine.isDurable;
    if (this.#machine.records !== undefined) {
      this.records = () => this.#machine.records?.() ?? [];
    }
  }

  /** For `node.read`. */
  read<T>(query: (state: CoordinationStateMachine) => T): T {
    return query(this);
  }

  /**
   * Reads what this node has applied; in `node.read` it is as new as asked for there.
   * @throws CoordinationError
   */
  range(request: RangeRequest): RangeResponse {
    checkRequest(request);
    return this.#read((state) => runRange(state, request));
  }

  /** The same for a transaction that only compares and reads: it needs no entry in the log. */
  readTransaction(request: TransactionRequest): TransactionResponse {
    checkRequest(request, { operationsMax: Number.POSITIVE_INFINITY });
    return this.#read((state) => readTransaction(state, request));
  }

  /** The newest revision of this node, and the oldest that is kept. */
  get revisions(): { readonly newest: number; readonly oldest: number } {
    return this.#read(({ revision, compactRevision }) => ({ newest: revision, oldest: Math.max(1, compactRevision) }));
  }

  /** The same without a look at the state, for those who ask all the time; `null` when the node has stopped. */
  get newestRevision(): number | null {
    return this.#feed.newestRevision;
  }

  /** A lease that has not ended, as far as this node knows. */
  lease(lease: bigint): LeaseState | undefined {
    return this.#read((state) => state.lease(lease));
  }

  /** All that have not ended, as far as this node knows, in the order of their unsigned ids. */
  leases(): readonly LeaseState[] {
    return this.#read((state) => [...state.leases()]);
  }

  /** The keys that end with a lease, in their order. */
  leasedKeys(lease: bigint): readonly Uint8Array[] {
    return this.#read((state) => state.leasedKeys(lease).map(keyBytes));
  }

  /** There can be but one: what it alone knows of renewals another one would not, and end their leases. */
  trackLeases(tracker: LeaseTracker): void {
    if (this.#leaseTracker !== null) {
      throw new TypeError('call `coordinate` once for each node, and share what it returns');
    }
    this.#leaseTracker = tracker;
    this.#resetLeases();
  }

  /**
   * Shows each revision that changes the keys, once and in order, as this node applies it. Begins with the call, not with
   * the first value. It goes on when a snapshot is installed. What a slow reader has not taken yet is read from the state,
   * so it may fall behind as far as the last compaction.
   *
   * Ends with the signal.
   * @throws CompactedError here or later, when the next revision is no longer kept
   * @throws CoordinationError `CLOSED` when the node stops
   */
  watch(request: WatchRequest, options: WatchOptions = {}): Watch {
    return this.#feed.watch(request, options);
  }

  async open(codec: Codec<Request, Response>, identity: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    this.#feed.open();
    const applied = await this.#machine.open(codec, identity, options);
    this.#requireLayout();
    return applied;
  }

  async checkFiles(): Promise<void> {
    await this.#machine.checkFiles?.();
  }

  applied(): AppliedState {
    return this.#machine.applied();
  }

  /** Revisions are fencing tokens and watch positions, so they must keep increasing across a recovery. */
  recoveryRequest(bumpIndex: number): Request {
    this.#bumpRevision = bumpIndex;
    return { type: 'compact', revision: bumpIndex };
  }

  apply(...call: Parameters<TablesMachine['apply']>): ReturnType<TablesMachine['apply']> {
    return this.#machine.apply(...call);
  }

  snapshot(): Promise<StateSnapshot> {
    return this.#machine.snapshot();
  }

  get snapshotFormats(): readonly string[] {
    return this.#machine.snapshotFormats;
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#machine.restore(meta, codecId, chunks);
    this.#requireLayout();
    this.#feed.interrupt();
    this.#resetLeases();
  }

  verify(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.#machine.verify(meta, codecId, chunks);
  }

  checksumOf(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum | null> {
    return this.#machine.checksumOf(codecId, chunks);
  }

  close(): Promise<void> {
    this.#feed.close();
    return this.#machine.close();
  }

  /** Before anything is applied: an error in there would count as the answer to a request, and the log would go on. */
  #requireLayout(): void {
    if (this.#machine.readTables(hasOtherLayout)) {
      const cure = 'start that release again, and copy the keys into a new cluster';
      throw new StorageError(`another release has stored these keys, in a layout that this one does not read: ${cure}`);
    }
  }

  #resetLeases(): void {
    this.#leaseTracker?.reset(this.#read((state) => [...state.leases()]));
  }

  #read<T>(read: (state: StateReader) => T): T {
    return this.#machine.readTables((tables) => read(new StateReader(tables)));
  }
}

function leasesIn(request: SingleRequest): readonly bigint[] {
  if (request.type === 'renew') {
    return request.leases;
  }
  return request.type === 'grant' || request.type === 'revoke' ? [request.lease] : [];
}
