/** Reads entry after entry, and goes on behind what is damaged. */

import { decodeRecord } from '../codec/record.ts';
import type { Entry } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';
import { segmentName } from '../storage/wal/log-format.ts';
import type { LogView, ScannedRecord } from '../storage/wal/log-view.ts';
import { messageOf, type StorageIssue } from './finding.ts';
import type { Work } from './work.ts';

export interface LogVisitor {
  /** Entries come in order; where some are damaged or missing, the indexes have a gap. */
  onEntry(entry: Entry, record: Uint8Array): void | Promise<void>;
  onFinding(finding: StorageIssue): void;
}

export interface WalkOptions {
  readonly view: LogView;
  readonly fromIndex: LogIndex;
  /** Exclusive. Default: to the end. */
  readonly toIndex?: LogIndex;
  readonly work: Work;
}

export async function walkLog(options: WalkOptions, visitor: LogVisitor): Promise<void> {
  const { view, fromIndex, toIndex = Number.MAX_SAFE_INTEGER, work } = options;
  for await (const piece of view.from(fromIndex)) {
    for (const found of piece) {
      if (found.index >= toIndex) {
        return;
      }
      const taken = take(found, options, visitor);
      if (taken !== undefined) {
        await taken;
      }
      const turn = work.advance(1, found.type === 'record' ? found.bytes.byteLength : 0);
      if (turn !== null) {
        await turn;
      }
    }
  }
}

function take(
  found: ScannedRecord,
  { view, toIndex = Number.MAX_SAFE_INTEGER }: WalkOptions,
  visitor: LogVisitor,
): void | Promise<void> {
  const { index } = found;
  const report = (problem: string): void =>
    visitor.onFinding({ severity: 'corruption', file: view.directory, index, problem });
  if (found.type === 'corrupt') {
    const last = Math.min(found.toIndex, toIndex) - 1;
    report(`${found.problem}; lost: ${last === index ? `entry ${index}` : `entries ${index} to ${last}`}`);
    return;
  }
  const entry = decode(found.bytes, (problem) =>
    report(`${segmentName(found.position.segment)}, byte ${found.position.offset}: ${problem}`),
  );
  return entry === null ? undefined : visitor.onEntry(entry, found.bytes);
}

function decode(record: Uint8Array, onProblem: (problem: string) => void): Entry | null {
  try {
    return decodeRecord(record, 0).entry;
  } catch (error) {
    onProblem(messageOf(error));
    return null;
  }
}
