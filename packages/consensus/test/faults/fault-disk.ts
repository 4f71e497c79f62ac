/** The disk of one node, with fault injection. It survives restarts of the node. */

import type { LogStoreCorruption } from '../../../testing/src/conformance/log-store/context.ts';
import {
  type DiskFault,
  type DiskFaults,
  type DiskOperation,
  systemError,
} from '../../../testing/src/simulated/disk/disk-faults.ts';
import { MemFileSystem } from '../../../testing/src/simulated/disk/mem-file-system.ts';
import { FileSnapshotStore } from '../../src/adapters/storage/snapshots/file-snapshot-store.ts';
import { FileLogStore } from '../../src/adapters/storage/wal/file-log-store.ts';
import { PREALLOCATED_NAME } from '../../src/adapters/storage/wal/log-format.ts';
import { LogRecovery } from '../../src/adapters/storage/wal/recover-log.ts';
import type { Random, Timers } from '../../src/base/ports/clock.ts';
import { corruptSegment } from '../adapters/storage/wal/segment-file.ts';

const SNAPSHOTS = '/node/snapshots';
const LOG = '/node/log';

/** Small, so that even a small snapshot has several blocks. */
const BLOCK_BYTES = 512;

/** `commit` is a sync of the log. All other calls are operations of the snapshot store. */
export type DiskCall = DiskOperation['type'] | 'commit';

interface Rule {
  readonly call: DiskCall;
  before(operation: DiskOperation): DiskFault | Promise<DiskFault | null>;
  isHit: boolean;
}

export class FaultDisk implements DiskFaults {
  fileSystem: MemFileSystem = new MemFileSystem({ faults: this });
  #rule: Rule | null = null;
  /** The last index of the log before it was corrupted. */
  #heldIndex: number | null = null;
  #release: () => void = () => undefined;
  #ruleCount = 0;
  #hitCount = 0;

  /** True if every configured fault was triggered by at least one operation. */
  get wasHit(): boolean {
    return this.#hitCount >= this.#ruleCount;
  }

  before(operation: DiskOperation): DiskFault | null | Promise<DiskFault | null> {
    const rule = this.#rule;
    if (rule?.call !== callOf(operation)) {
      return null;
    }
    if (!rule.isHit) {
      this.#hitCount += 1;
    }
    rule.isHit = true;
    return rule.before(operation);
  }

  /** Fails all further calls of this kind. With `isShort`, a write stores half of its bytes first. */
  fail(call: DiskCall, code: 'EIO' | 'ENOSPC', { isShort = false }: { readonly isShort?: boolean } = {}): void {
    const before = (operation: DiskOperation): DiskFault => ({
      error: systemError(code, operation),
      doneBytes: isShort ? operation.bytes >> 1 : 0,
    });
    this.#setRule({ call, before, isHit: false });
  }

  /** Blocks all further calls of this kind until `heal` is called. */
  hang(call: DiskCall): void {
    const { promise, resolve } = Promise.withResolvers<null>();
    this.#release = () => resolve(null);
    this.#setRule({ call, before: () => promise, isHit: false });
  }

  heal(): void {
    this.#rule = null;
    this.#release();
  }

  /** Creates the stores for a new node process. */
  openStores(timers: Timers): { readonly logStore: FileLogStore; readonly snapshotStore: FileSnapshotStore } {
    const { fileSystem } = this;
    return {
      logStore: new FileLogStore({ directory: LOG, fileSystem, timers }),
      snapshotStore: new FileSnapshotStore({ directory: SNAPSHOTS, fileSystem, blockBytes: BLOCK_BYTES }),
    };
  }

  /** Simulates a power failure and clears the faults. `random` chooses which unsynced data survives. */
  powerFails(random: Random): void {
    this.fileSystem = this.fileSystem.crash(random);
    this.heal();
  }

  /** @param index The entry to corrupt, relative to the last index of the log. */
  async corruptLog(part: LogStoreCorruption['part'], type: LogStoreCorruption['type'], index = -2): Promise<void> {
    this.#heldIndex = await this.heldIndex();
    const path = this.fileSystem.filePaths().findLast((each) => each.endsWith('.log')) ?? '';
    const bytes = this.fileSystem.fileBytes(path);
    const corrupted = corruptSegment(bytes, { part, index: this.#heldIndex + index, type, seed: 1 });
    for (const [at, byte] of corrupted.entries()) {
      const changed = byte ^ (bytes[at] ?? 0);
      for (let bit = 0; bit < 8; bit += 1) {
        if ((changed & (1 << bit)) !== 0) {
          this.fileSystem.flipBit(path, at * 8 + bit);
        }
      }
    }
  }

  /** Flips a bit in the middle of the newest snapshot. */
  flipSnapshot(): void {
    const path = this.snapshotPaths.at(-1);
    if (path === undefined) {
      throw new Error('there is no snapshot');
    }
    this.fileSystem.flipBit(path, this.fileSystem.fileBytes(path).byteLength * 4);
  }

  /** Returns the last log index on disk, which is the purge point if the log is empty. */
  async heldIndex(): Promise<number> {
    const found = this.#heldIndex === null ? await new LogRecovery(this.fileSystem, LOG).recover() : null;
    return this.#heldIndex ?? found?.image.bounds.last.index ?? 0;
  }

  #setRule(rule: Rule): void {
    this.#rule = rule;
    this.#ruleCount += 1;
  }

  get snapshotPaths(): readonly string[] {
    return this.fileSystem.filePaths().filter((path) => path.endsWith('.snapshot'));
  }

  /** True if a corrupt snapshot was quarantined. */
  get hasQuarantinedSnapshot(): boolean {
    return this.fileSystem.filePaths().some((path) => path.endsWith('.damaged'));
  }
}

/** Ignores syncs of the preallocated segment, since no acknowledgement depends on them. */
function callOf({ type, path }: DiskOperation): DiskCall | null {
  if (!path.startsWith(LOG)) {
    return type;
  }
  return type === 'sync' && path !== `${LOG}/${PREALLOCATED_NAME}` ? 'commit' : null;
}
