/** All scenarios, in the order in which they run. */

import { UsageError } from '../shared/command.ts';
import { application } from './scenarios/application.ts';
import { durableRecovery } from './scenarios/durable-recovery.ts';
import { durableWrites } from './scenarios/durable-writes.ts';
import { failover } from './scenarios/failover.ts';
import { hostileStreams } from './scenarios/hostile-streams.ts';
import { httpReads } from './scenarios/http-reads.ts';
import { httpRecovery } from './scenarios/http-recovery.ts';
import { httpWrites } from './scenarios/http-writes.ts';
import { memoryGrowth } from './scenarios/memory-growth.ts';
import { memoryReads } from './scenarios/memory-reads.ts';
import { memoryWrites } from './scenarios/memory-writes.ts';
import { metricsCost } from './scenarios/metrics-cost.ts';
import { overload } from './scenarios/overload.ts';
import { peers } from './scenarios/peers.ts';
import { recovery } from './scenarios/recovery.ts';
import { sessionWrites } from './scenarios/session-writes.ts';
import { snapshotPause } from './scenarios/snapshot-pause.ts';
import { snapshotUnderLoad } from './scenarios/snapshot-under-load.ts';
import { writeCost } from './scenarios/write-cost.ts';
import type { Scenario } from './support/scenario.ts';

export const DEFAULT_SCENARIOS: readonly Scenario[] = [
  memoryWrites,
  memoryReads,
  sessionWrites,
  metricsCost,
  memoryGrowth,
  failover,
  recovery,
  snapshotPause,
  httpWrites,
  httpReads,
  hostileStreams,
  httpRecovery,
  durableWrites,
  durableRecovery,
];

export const SCENARIOS: readonly Scenario[] = [
  ...DEFAULT_SCENARIOS,
  snapshotUnderLoad,
  writeCost,
  application,
  overload,
  peers,
];

/** @throws UsageError if no scenario has this name */
export function findScenario(name: string): Scenario {
  const scenario = SCENARIOS.find((candidate) => candidate.name === name);
  if (scenario !== undefined) {
    return scenario;
  }
  throw new UsageError(
    `unknown scenario '${name}'; valid scenarios are ${SCENARIOS.map((known) => known.name).join(', ')}`,
  );
}
