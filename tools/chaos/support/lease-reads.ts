/** A node either supports lease reads or takes part in early elections, so a run needs both settings. */

const STARTS_PER_SETTING = 6;

/**
 * Returns a function that gives `leaseReads` for each new process. The setting starts on for even seeds, and alternates
 * as in a series of rolling changes.
 */
export function alternateLeaseReads(seed: number): () => boolean {
  let startCount = 0;
  return () => {
    const period = Math.floor(startCount / STARTS_PER_SETTING);
    startCount += 1;
    return (seed + period) % 2 === 0;
  };
}
