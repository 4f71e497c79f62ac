/** Checks the order of writes, syncs and renames in a traced run. */
import { basename, dirname } from 'node:path';
import type { TracedCall, TracedRename, TracedSync, TracedWrite } from './strace-reader.ts';

export interface SyncOrder {
  /** The number of checked operations, by kind. */
  readonly counts: Readonly<Record<string, number>>;
  /** One description for each operation that came before a required sync. */
  readonly violations: readonly string[];
}

/** Checks that each snapshot is synced before its rename, and its directory before the acknowledgement. */
export function checkPublishOrder(calls: readonly TracedCall[], reportName: string): SyncOrder {
  const violations: string[] = [];
  const renames = calls.filter((call): call is TracedRename => call.type === 'rename');
  const reports = calls.filter((call): call is TracedWrite => isReportOf(call, reportName));
  for (const rename of renames) {
    const writes = calls.filter((call) => call.type === 'write' && call.path === rename.path);
    if (writes.some((write) => !isSynced(calls, write, rename.beginLine))) {
      violations.push(`${basename(rename.path)} was renamed at line ${rename.beginLine}, before it was synced`);
    }
  }
  for (const [position, report] of reports.entries()) {
    const rename = renames[position];
    if (rename === undefined || !isNameDurable(calls, rename, report.beginLine)) {
      violations.push(`line ${report.beginLine} acknowledges a snapshot before its directory was synced`);
    }
  }
  return { counts: { publications: renames.length, acknowledgements: reports.length }, violations };
}

/** True if the write was synced by `line`, or had not begun yet. */
function isSynced(calls: readonly TracedCall[], { path, beginLine, endLine }: TracedCall, line: number): boolean {
  return (
    beginLine >= line ||
    calls.some((call) => call.type === 'sync' && call.path === path && call.beginLine > endLine && call.endLine <= line)
  );
}

function isNameDurable(calls: readonly TracedCall[], { to, endLine }: TracedRename, line: number): boolean {
  return calls.some(
    (call): call is TracedSync =>
      call.type === 'sync' && call.path === dirname(to) && call.beginLine > endLine && call.endLine < line,
  );
}

function isReportOf(call: TracedCall, name: string): boolean {
  return call.type === 'write' && call.position === null && call.bytes.toString().startsWith(`${name}#`);
}
