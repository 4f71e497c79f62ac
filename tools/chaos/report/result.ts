/** The result of a run, as written to `report.json`. */
import type { ChaosArguments } from '../cli/arguments.ts';
import type { Outcome } from '../cli/exit-codes.ts';
import type { FaultName } from '../nemesis/fault.ts';
import type { LinkProxyCounts } from '../network/link-proxy.ts';
import type { Counts, Percentiles, Span } from './availability.ts';

/** A failed check. */
export interface Finding {
  readonly outcome: Exclude<Outcome, 'ok'>;
  readonly text: string;
}

/** An injected fault, with times relative to the start of the history. */
export interface ReportedFault extends Span {
  readonly nemesis: FaultName;
  readonly variant: string;
  readonly what: string;
}

export interface NemesisRow {
  /** `none` stands for the periods without faults. */
  readonly nemesis: FaultName | 'none';
  /** The number of faults, or of periods without faults. */
  readonly intervals: number;
  readonly counts: Counts;
  /** For each interval, the longest gap between successes that overlaps it. */
  readonly gapsMs: readonly number[];
  /** The percentiles of `gapsMs`, or `null` if there are no intervals. */
  readonly gaps: Percentiles | null;
}

export interface CheckReport {
  /** `exclusive` is the passing verdict of the `locks` workload. */
  readonly verdict: 'linearizable' | 'exclusive' | 'violation' | 'undecided';
  readonly operations: number;
  readonly partitions: number;
  readonly steps: number;
  readonly seconds: number;
  readonly reason: string | null;
  /** The path of the HTML timeline of the violation. */
  readonly violationFile: string | null;
}

export interface ReplicaReport {
  readonly nodeId: number;
  readonly appliedIndex: number;
  readonly keys: number;
  readonly digest: string;
}

export interface ChaosResult {
  readonly outcome: Outcome;
  readonly findings: readonly Finding[];
  readonly args: ChaosArguments;
  readonly command: string;
  readonly startedAt: string;
  readonly machine: {
    readonly node: string;
    readonly cpu: string;
    readonly cores: number;
    readonly loadAverage: number;
  };
  readonly networkKind: 'namespaces' | 'loopback';
  /** The nemeses that cannot run on this machine, with the reason. */
  readonly skipped: readonly { readonly nemesis: FaultName; readonly reason: string }[];
  /** The period in which clients were active. */
  readonly whole: Span;
  /** The fault phase. Clients are also active before and after it. */
  readonly faulty: Span;
  readonly counts: Counts;
  /** The error codes of failed and unknown operations. */
  readonly codes: readonly { readonly code: string; readonly failed: number; readonly unknown: number }[];
  readonly faults: readonly ReportedFault[];
  readonly rows: readonly NemesisRow[];
  /** Operation counts for each second. */
  readonly perSecond: readonly Counts[];
  /** The minimum length of a gap between successes that counts as an outage. */
  readonly outageMs: number;
  readonly outages: readonly Span[];
  /** The time from the end of the faults until all nodes were serving voters, or `null` on timeout. */
  readonly healedAfterMs: number | null;
  readonly check: CheckReport | null;
  readonly acknowledgedWrites: number;
  readonly replicas: readonly ReplicaReport[];
  readonly proxyCounts: LinkProxyCounts | null;
}
