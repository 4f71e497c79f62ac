/** The options and the result of a simulation run. */
import type { CheckResult } from '../../../packages/testing/src/linearizability/check-result.ts';
import type { SettledCall } from '../observation/client-call.ts';
import type { FaultItem, FaultKind } from '../schedule/fault-item.ts';
import type { SimSettings } from '../settings.ts';
import type { TraceSink } from '../trace.ts';

/** Only `seed` is required. */
export interface SimOptions {
  /** A non-negative safe integer, which determines everything that the other options leave open. */
  readonly seed: number;
  /**
   * `app` runs timers and effects, and `deploy` deployments; both take only `seed`, `nodes`, `durationMs` and `trace`.
   * `groups` runs hosts with several groups, and always checks linearizability. `clients` is `kv` with sessions and
   * real `ConsensusClient`s. Default `kv`.
   */
  readonly workload?: 'kv' | 'clients' | 'app' | 'deploy' | 'groups' | undefined;
  /** Initial number of nodes. Default: drawn from the seed, 1 to 7. */
  readonly nodes?: number | undefined;
  /** Duration of the fault phase, in virtual time. Default 20,000, or 600 to 2,000 for `groups`. */
  readonly durationMs?: number | undefined;
  /** The kinds of faults that may occur. By default, each seed draws a subset of all kinds. */
  readonly faults?: readonly FaultKind[] | undefined;
  /** Scales the frequency of faults; 0 disables them. Default 1. */
  readonly intensity?: number | undefined;
  /** Overrides of the drawn settings. `config` is merged with the drawn configuration. */
  readonly settings?: Partial<SimSettings> | undefined;
  /** A schedule to run instead of a drawn one. */
  readonly schedule?: readonly FaultItem[] | undefined;
  /**
   * Also checks the clients' history for linearizability, which is slow. Runs that end in a liveness failure or a crash
   * are not checked. Default false.
   */
  readonly checksLinearizability?: boolean | undefined;
  /** Receives the trace line by line. Tracing does not affect the run. */
  readonly trace?: TraceSink | undefined;
}

/**
 * - `ok`: all properties held, and the healed cluster served requests.
 * - `safety`: a safety property or an invariant was violated.
 * - `liveness`: the healed cluster did not elect a leader, converge or serve requests in time.
 * - `crash`: a node stopped for no injected reason, or a call failed with an undocumented error.
 */
export type SimOutcome = 'ok' | 'safety' | 'liveness' | 'crash';

/** The result of a run. */
export interface SimResult {
  readonly seed: number;
  readonly outcome: SimOutcome;
  /** The violated property, or `null`. */
  readonly property: string | null;
  readonly message: string | null;
  /** The virtual time of the failure, or of the end of the run. */
  readonly atMs: number;
  /** The trace hash, which covers all events in order. */
  readonly hash: string;
  /** Number of callbacks and events that were run. */
  readonly steps: number;
  readonly settings: SimSettings;
  readonly durationMs: number;
  readonly schedule: readonly FaultItem[];
  /** Every call of every client. */
  readonly history: readonly SettledCall[];
  readonly counts: SimCounts;
  /** Counts that show what the workload has exercised, by name. */
  readonly events?: Readonly<Record<string, number>> | undefined;
  /** The result of the linearizability check, or `null` if it was not run. */
  readonly linearizability: CheckResult<unknown, unknown> | null;
}

/** Counts of calls by outcome, and of cluster events. */
export interface SimCounts {
  readonly ok: number;
  readonly failed: number;
  readonly unknown: number;
  readonly committed: number;
  /** Number of process starts. */
  readonly starts: number;
  readonly terms: number;
  readonly memberships: number;
}

export const DEFAULT_DURATION_MS = 20_000;
