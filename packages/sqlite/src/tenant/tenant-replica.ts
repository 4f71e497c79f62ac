/** A tenant's database from one wake to the next hibernation. It has the same parts as a node of `openDatabase`. */
import {
  type CallOptions,
  ConsensusError,
  type ConsensusNode,
  SnapshotError,
  StoppedError,
  TimeoutError,
} from 'zlayer-consensus';
import type { AppInstance } from 'zlayer-consensus/app';
import { abortable, systemFileSystem, whenAborted } from 'zlayer-consensus/internal';
import type { AppliedState, StoreIdentity } from 'zlayer-consensus/ports';
import type { LocalReplica } from 'zlayer-groups';
import { InPlaceState } from '../copy/in-place-state.ts';
import { confirmFile, type Migrations, migrate } from '../database/migrations.ts';
import type { ApplyOutcome } from '../replica/replica.ts';
import { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import { after, nextTurn, nowMs } from '../system/pause.ts';
import { DatabaseNode } from '../thread/database-node.ts';
import { serveNode } from '../thread/node-handlers.ts';
import { localFile, type RemoteFile } from '../thread/remote-file.ts';
import { callHere } from '../thread/thread-rpc.ts';
import type { FileOwner, TenantFile } from './tenant-file.ts';

/** A migration that fails may first block the host for a long time, so not every `open` repeats it. */
const MIGRATION_RETRY_MS = 30_000;

export class TenantReplica extends InPlaceState implements FileOwner {
  readonly state: SqliteStateMachine;
  isRepairing = false;
  readonly #file: TenantFile;
  readonly #remoteFile: RemoteFile;
  readonly #local: LocalReplica;
  #node: DatabaseNode | null = null;
  #stopListening: (() => void) | null = null;
  /** Shared by concurrent calls of `prepare`. */
  #migrating: Promise<void> | null = null;
  #retryAtMs = Number.POSITIVE_INFINITY;

  constructor(file: TenantFile, local: LocalReplica) {
    const state = new SqliteStateMachine(file.path, file.code, { blocksRenewals: true });
    const remoteFile = localFile(state);
    super(remoteFile, {
      nodeId: local.hostId,
      directory: file.directory,
      config: local.config,
      logger: local.logger,
      connect: () => local.peers().map(({ hostId, call }) => ({ name: `host ${hostId}`, call })),
      load: (meta, codecId, chunks) => state.restore(meta, codecId, chunks),
    });
    this.state = state;
    this.#file = file;
    this.#remoteFile = remoteFile;
    this.#local = local;
  }

  get instance(): AppInstance<undefined, unknown> {
    return {
      stateMachine: this,
      attach: (node) => {
        // Safe: the node runs this state machine.
        this.#attach(node as ConsensusNode<unknown, unknown> as ConsensusNode<Uint8Array, ApplyOutcome>);
        return node;
      },
    };
  }

  get node(): DatabaseNode {
    if (this.#node === null) {
      throw new StoppedError(this.#local.hostId);
    }
    return this.#node;
  }

  /** Opening and closing block the thread on the disk, so heartbeats must get a turn between two databases. */
  override async open(identity: StoreIdentity): Promise<AppliedState> {
    await systemFileSystem.makeDirectory(this.#file.directory);
    await nextTurn();
    this.#local.closing.throwIfAborted();
    this.#stopListening = whenAborted(this.#local.closing, this.stop);
    this.isRepairing = this.#file.needsRepair;
    this.#file.claim(this);
    return await super.open(identity);
  }

  override async close(): Promise<void> {
    this.#stopListening?.();
    await nextTurn();
    await super.close();
  }

  async prepare(migrations: Migrations, limit: CallOptions & { readonly timeoutMs: number }): Promise<void> {
    await this.node.read(() => undefined, limit);
    this.#local.assertNotSealed();
    if (this.#migrating === null || nowMs() >= this.#retryAtMs) {
      this.#retryAtMs = Number.POSITIVE_INFINITY;
      this.#migrating = this.#migrate(migrations);
    }
    const { signal, timeoutMs } = limit;
    const { promise: timedOut, reject } = Promise.withResolvers<never>();
    const cancelTimer = after(timeoutMs, () =>
      reject(new TimeoutError('opening the database', timeoutMs, 'its migrations continue')),
    );
    await abortable(Promise.race([this.#migrating, timedOut]), signal).finally(cancelTimer);
  }

  /** Outlives the caller's timeout, or a slow migration would never be applied. */
  async #migrate(migrations: Migrations): Promise<void> {
    const release = this.#local.retain();
    try {
      await confirmFile(this.node, this.state, undefined);
      await migrate(this.node, this.state, { migrations, signal: undefined });
    } catch (error) {
      this.#retryAtMs = ConsensusError.is(error) ? 0 : nowMs() + MIGRATION_RETRY_MS;
      throw error;
    } finally {
      release();
    }
  }

  #attach(node: ConsensusNode<Uint8Array, ApplyOutcome>): void {
    this.#stopListening?.();
    this.isRepairing = false;
    // A request consists of raw pages, with which a caller could bypass every check of its SQL.
    node.raft.runtime.context.hooks.prepareRequest = () =>
      Promise.reject(new ConsensusError('PERMISSION_DENIED', 'a database accepts no proposals: use `host.open`'));
    node.raft.runtime.context.hooks.copyState = async () => {
      if (this.state.condition !== 'valid') {
        throw new SnapshotError(`the database file on host ${this.#local.hostId} is ${this.state.condition}`);
      }
      return await this.state.snapshot();
    };
    const parts = { file: this.#remoteFile, stateMachine: this, retain: () => this.#local.retain() };
    this.#node = new DatabaseNode(callHere(serveNode(node, parts).handlers), this.state);
    this.state.connect(this.#node);
  }
}
