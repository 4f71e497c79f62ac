/**
 * Timeouts for nodes in real time. A pause of the process longer than the election timeout deposes the leader, and most
 * tests rely on keeping it. These timeouts are far longer than the pauses of a busy machine.
 */
export const REAL_TIME_CONFIG = {
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 3000,
  electionTimeoutMaxMs: 4000,
  proposeTimeoutMs: 60_000,
} as const;
