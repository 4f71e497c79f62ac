/** The outcomes of a run and their exit codes, which match those of the simulator. */
import { EXIT_CODES as COMMON_CODES } from '../../shared/command.ts';

export type Outcome =
  | 'ok'
  /** The history is not linearizable, a write was lost or applied twice, or replicas diverged. */
  | 'violation'
  /** The cluster did not recover in time after the faults ended. */
  | 'liveness'
  /** A node stopped unexpectedly, or the harness failed. */
  | 'crash'
  /** The checker reached its limits without a result. */
  | 'undecided'
  | 'interrupted';

/** A lower failure code is stronger evidence of a bug in the library. */
export const EXIT_CODES: Readonly<Record<Outcome | 'usage', number>> = {
  ...COMMON_CODES,
  violation: 2,
  liveness: 3,
  undecided: 5,
};
