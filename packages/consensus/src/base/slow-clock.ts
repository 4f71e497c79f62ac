/** The check of the clock from which a restore or a recovery derives its log index. */

export const CLOCK_REMEDY =
  'correct the clock, or set bumpIndex (--bump-index) above every index that was ever handed out';

/** How much earlier than the data a clock may be, because the clocks of two machines differ. */
const CLOCK_BEHIND_MAX_MS = 60_000;

/**
 * Describes a clock that is too early to restore data that was written at `lastTimeMs`, or returns `null`. An index from
 * that clock may be lower than the index of an earlier restore.
 */
export function slowClockProblem(wallMs: number, lastTimeMs: number): string | null {
  if (wallMs >= lastTimeMs - CLOCK_BEHIND_MAX_MS) {
    return null;
  }
  const [now, written] = [wallMs, lastTimeMs].map((ms) => new Date(ms).toJSON());
  return `the clock shows ${now}, but the data was written at ${written}, so positions and fencing tokens could go back`;
}
