/**
 * The state and the node behind a `Database` from `host.open`. Between calls it holds nothing of the replica, which can
 * therefore hibernate. Each call wakes the replica and keeps it awake until the call, its transaction or its watch ends.
 */
import type { DatabaseSync } from 'node:sqlite';
import { type CallOptions, ConsensusError, MembershipError, type ReadOptions } from 'zlayer-consensus';
import type { LocalReplica } from 'zlayer-groups';
import type { DatabaseState } from '../database/database.ts';
import { DatabaseNode, type ReadableState } from '../node/thread/database-node.ts';
import { callHere, type Handlers } from '../node/thread/thread-rpc.ts';
import type { OpenTransaction } from '../replica/open-transaction.ts';
import { indexOf, positionOf, readOffset } from '../replica/position-offset.ts';
import type { ExecuteOptions } from '../replica/replica.ts';
import type { SqliteStateMachine } from '../replica/state-machine/sqlite-state-machine.ts';
import { checkWatchable, type TableChange, type WatchOptions } from '../replica/watch/table-changes.ts';
import type { Connection } from '../sql/connection.ts';
import { View } from '../sql/view.ts';
import type { FileOwner, TenantFile } from './tenant-file.ts';
import { TenantWatch } from './tenant-watch.ts';

/** The services of the host for one replica that the application's thread needs. */
export type TenantHost = Pick<LocalReplica, 'hostId' | 'config' | 'assertPresent' | 'run' | 'retain'>;

export class TenantHandle implements DatabaseState, ReadableState {
  readonly view: View = new View(() => this.connection);
  readonly node: DatabaseNode;
  readonly #file: TenantFile;
  readonly #local: TenantHost;
  /** Ends each open transaction and watch of this handle. */
  readonly #endings = new Set<() => void>();
  #closedBy: ConsensusError | null = null;

  constructor(file: TenantFile, local: TenantHost) {
    this.#file = file;
    this.#local = local;
    this.node = new DatabaseNode(callHere(this.#nodeHandlers()), this);
  }

  get connection(): Connection {
    this.#assertOpen();
    return (this.#file.awakeState ?? this.#file.readHibernated()).connection;
  }

  get position(): number {
    return positionOf(this.#appliedIndex, readOffset(this.connection));
  }

  indexOf(position: number): number {
    return indexOf(position, readOffset(this.connection), this.#appliedIndex);
  }

  read<T>(query: (view: View) => T): T {
    this.#assertOpen();
    const state = this.#file.awakeState;
    return state === null ? query(this.view) : state.read(query);
  }

  transaction<T>(run: (writer: DatabaseSync) => T, options: CallOptions = {}): Promise<T> {
    return this.#run('write', options, ({ state }, limit) => state.transaction(run, limit));
  }

  openTransaction(limitMs: number, options: CallOptions & ExecuteOptions): Promise<OpenTransaction> {
    return this.#run('write', options, async ({ state }, limit) =>
      this.#track(await state.openTransaction(limitMs, { ...options, ...limit })),
    );
  }

  openReadOnly(limitMs: number, options: CallOptions): Promise<OpenTransaction> {
    return this.#run('stale-read', options, async ({ state }) => this.#track(state.openReadOnly(limitMs)));
  }

  snapshot(): ReturnType<SqliteStateMachine['snapshot']> {
    return this.#run('stale-read', {}, async ({ state }) => {
      const snapshot = await state.snapshot();
      const release = this.#local.retain();
      return { ...snapshot, close: () => snapshot.close().finally(release) };
    });
  }

  watch(tables: readonly string[], { from = this.position, signal }: WatchOptions): AsyncGenerator<TableChange, void> {
    checkWatchable(this.connection, tables);
    const watched = [...tables];
    const watch = new TenantWatch(from, signal, {
      subscribe: (position) =>
        this.#run('stale-read', { signal }, async ({ state }) => ({
          changes: state.watch(watched, { from: position, signal }),
          release: this.#local.retain(),
        })),
      onEnd: () => this.#endings.delete(watch.end),
    });
    this.#endings.add(watch.end);
    return watch.changes;
  }

  get #appliedIndex(): number {
    this.#assertOpen();
    return this.#file.awakeState?.applied().lastApplied.index ?? this.#file.readHibernated().appliedIndex;
  }

  #nodeHandlers(): Handlers {
    const refuse = (): never => {
      throw new MembershipError("the hosts manage the members of a tenant's database: call this on `host.node`");
    };
    return {
      waitUntilFresh: (signal, options: ReadOptions) =>
        this.#run('read', { ...options, signal }, ({ node }, limit) =>
          node.read(() => undefined, { ...options, ...limit }),
        ),
      health: () => this.#run('read', {}, ({ node }) => node.health()),
      metrics: () => this.#run('stale-read', {}, ({ node }) => node.metrics()),
      transferLeadership: (signal, to: number | null, options: CallOptions) =>
        this.#run('read', { ...options, signal }, ({ node }, limit) => node.transferLeadership(to, limit)),
      shutdown: () => this.#close(),
      addLearner: refuse,
      addVoter: refuse,
      changeMembership: refuse,
      removeMember: refuse,
      acceptLogLoss: refuse,
      acceptClockJump: refuse,
    };
  }

  async #run<T>(
    access: 'write' | 'read' | 'stale-read',
    options: CallOptions,
    call: (replica: FileOwner, limit: CallOptions) => Promise<T>,
  ): Promise<T> {
    if (this.#closedBy !== null) {
      throw this.#closedBy;
    }
    return await this.#local.run(access, options, (limit) => call(this.#file.awakeReplica(this.#local), limit));
  }

  /** Keeps the replica awake until the transaction ends. The proposal of its commit does so afterwards. */
  #track(open: OpenTransaction): OpenTransaction {
    const release = this.#local.retain();
    const end = (): void => open.lose(this.#closedBy);
    this.#endings.add(end);
    void open.ended.then(() => {
      this.#endings.delete(end);
      release();
    });
    if (this.#closedBy !== null) {
      end();
    }
    return open;
  }

  #close(): void {
    this.#closedBy ??= new ConsensusError('STOPPED', 'this handle of the database is closed');
    for (const end of this.#endings) {
      end();
    }
  }

  #assertOpen(): void {
    if (this.#closedBy !== null) {
      throw this.#closedBy;
    }
    this.#local.assertPresent();
  }
}
