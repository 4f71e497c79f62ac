/** Snapshots of a node that starts: if it is killed before it is there, the next start goes on from the last one. */
import type { LogId } from '../core/ids.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import { SnapshotBuilder } from './snapshot-builder.ts';
import { failStop, StoreLock } from './store-access.ts';

/** Those who wait for the node may lose patience: what was applied for so long is kept, ms. */
const AFTER_MS = 10_000;
/** But most of the time is for applying: the next one is begun after so many times what the last one took. */
const TIMES_LAST = 4;

export type OnTheWayParts = Pick<
  RuntimeParts,
  'nodeId' | 'config' | 'stateMachine' | 'snapshotStore' | 'clock' | 'timers' | 'random' | 'logger'
>;

export class SnapshotsOnTheWay {
  readonly #parts: OnTheWayParts;
  readonly #builder: SnapshotBuilder;
  #dueMs: number;
  #last: StoredSnapshot | null = null;
  #building: Promise<void> | null = null;

  /** `applied`: where the start begins. `fail`: the store can't write, and the node must not go on. */
  constructor(parts: OnTheWayParts, applied: LogId, fail: (error: unknown) => void) {
    this.#parts = parts;
    this.#builder = new SnapshotBuilder(
      {
        ...parts,
        policy: { logsSinceLast: 0, logBytesSinceLast: 0, isLogDurable: false },
        logBytes: () => 0,
        backoffMinMs: 0,
        snapshotStore: failStop(parts.snapshotStore, fail),
        whenConsistent: () => null,
        whenDurable: async () => undefined,
        lock: new StoreLock(),
        isStateWrong: () => false,
        onBuilt: (snapshot) => {
          this.#last = snapshot;
        },
        onFailed: () => undefined,
      },
      applied,
      0,
    );
    const { config, stateMachine, clock } = parts;
    const isWanted = config.snapshotLogsSinceLast > 0 || config.snapshotLogBytesSinceLast > 0;
    this.#dueMs = isWanted && !stateMachine.isDurable ? clock.nowMs() + AFTER_MS : Number.POSITIVE_INFINITY;
  }

  /** The newest one; `null` when none was built. */
  get last(): StoredSnapshot | null {
    return this.#last;
  }

  /** Nothing is applied until it resolves: nobody waits for a single entry, and it is done sooner by itself. */
  get building(): Promise<void> | null {
    return this.#building;
  }

  /** To be called between two calls of `apply`. */
  onApplied(): void {
    const { clock, logger, nodeId } = this.#parts;
    const startedMs = clock.nowMs();
    if (startedMs < this.#dueMs) {
      return;
    }
    this.#dueMs = Number.POSITIVE_INFINITY;
    this.#building = this.#builder.build().then(
      () => {
        this.#building = null;
        const nowMs = clock.nowMs();
        this.#dueMs = nowMs + Math.max(AFTER_MS, TIMES_LAST * (nowMs - startedMs));
      },
      (error: unknown) => {
        this.#building = null;
        const cause = error instanceof Error ? error.message : String(error);
        logger.warn({ nodeId, error }, `no snapshot can be built while the node starts: ${cause}`);
      },
    );
  }

  /** Builds one now. Resolves with `null` if nothing was applied. */
  build(): Promise<StoredSnapshot | null> {
    return this.#builder.build();
  }

  /** One that is being built is given up. */
  async stop(): Promise<void> {
    await this.#builder.stop();
  }
}
