/** The fuzzing corpus: bytes produced by real nodes, grouped by format. */

import { BATCH_HEADER_BYTES } from '../../../packages/consensus/src/adapters/storage/wal/log-format.ts';
import type { MethodName } from '../../../packages/consensus/src/codec/rpc/methods.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { framesOf } from '../../../packages/consensus/test/adapters/storage/wal/segment-file.ts';
import type { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';

/** The files of one node. */
export interface RecordedDisk {
  readonly nodeId: NodeId;
  /** File contents by path. The unused tail of a log segment is omitted. */
  readonly files: ReadonlyMap<string, Uint8Array>;
}

/** The keys of `FORMATS` in `codec/formats.ts`. */
export type FormatName =
  | 'message'
  | 'envelope'
  | 'local identity'
  | 'handshake'
  | 'peer request'
  | 'peer response'
  | 'request batch'
  | 'response batch'
  | `${MethodName} ${'request' | 'reply'}`
  | 'request value'
  | 'response value'
  | 'log entry'
  | 'log change';

/** Only this many samples of each variant are kept. */
const SAMPLES_MAX = 24;

export class Recording {
  readonly #samples = new Map<FormatName, Uint8Array[]>();
  readonly #counts = new Map<string, number>();
  readonly disks: RecordedDisk[] = [];

  /** @param variant A subdivision of the format, such as the message type. */
  add(format: FormatName, variant: string, bytes: Uint8Array): void {
    const key = `${format}/${variant}`;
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
      // Keep the zeroed header of the next batch, which marks the end of the log.
      files.set(path, bytes.subarray(0, end && end + BATCH_HEADER_BYTES));
    }
    this.disks.push({ nodeId, files });
  }

  of(format: FormatName): readonly Uint8Array[] {
    return this.#samples.get(format) ?? [];
  }

  /** The number of samples, by `format/variant`. */
  get variants(): ReadonlyMap<string, number> {
    return this.#counts;
  }
}
