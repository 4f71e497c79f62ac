/** Bytes of real nodes, by their format: what fuzzed ones are made from. */

import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { MethodName } from '../../../packages/consensus/src/rpc/methods.ts';
import { BATCH_HEADER_BYTES } from '../../../packages/consensus/src/storage/wal/log-format.ts';
import { framesOf } from '../../../packages/consensus/test/storage/wal/segment-file.ts';
import type { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';

/** What one node has on its disk. */
export interface RecordedDisk {
  readonly nodeId: NodeId;
  /** By path; of the log without what lies behind its end. */
  readonly files: ReadonlyMap<string, Uint8Array>;
}

/** Names of formats, as `codec/formats.ts` has them. */
export type FormatName =
  | 'message'
  | 'envelope'
  | 'local identity'
  | 'introduction'
  | 'peer request'
  | 'peer response'
  | `${MethodName} ${'request' | 'reply'}`
  | 'request value'
  | 'response value'
  | 'log entry'
  | 'log change';

/** So many of one sort are kept, the first ones. */
const SAMPLES_MAX = 24;

export class Recording {
  readonly #samples = new Map<FormatName, Uint8Array[]>();
  readonly #counts = new Map<string, number>();
  readonly disks: RecordedDisk[] = [];

  /** `sort`: within the format, such as the type of a message. */
  add(format: FormatName, sort: string, bytes: Uint8Array): void {
    const key = `${format}/${sort}`;
    const count = this.#counts.get(key) ?? 0;
    if (count >= SAMPLES_MAX) {
      return;
    }
    this.#counts.set(key, count + 1);
    this.#samples.set(format, [...this.of(format), Uint8Array.from(bytes)]);
  }

  addDisk(nodeId: NodeId, disk: MemFileSystem): void {
    const files = new Map<string, Uint8Array>();
    for (const path of disk.filePaths()) {
      const bytes = disk.fileBytes(path);
      const frames = path.endsWith('.log') ? framesOf(bytes) : [];
      for (const { type, start, end } of frames) {
        this.add(type === 'entry' ? 'log entry' : 'log change', type, bytes.subarray(start, end));
      }
      const end = frames.at(-1)?.end;
      // A log ends with zeros, where the next batch will begin.
      files.set(path, bytes.subarray(0, end && end + BATCH_HEADER_BYTES));
    }
    this.disks.push({ nodeId, files });
  }

  of(format: FormatName): readonly Uint8Array[] {
    return this.#samples.get(format) ?? [];
  }

  /** Sorts of all formats, with how many samples there are. */
  get sorts(): ReadonlyMap<string, number> {
    return this.#counts;
  }
}
