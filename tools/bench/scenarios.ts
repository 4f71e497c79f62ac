/** All scenarios, in the order in which they run. */

import { UsageError } from '../shared/command.ts';
import { etcd } from './packages/etcd.ts';
import { follow } from './packages/follow.ts';
import { ledger } from './packages/ledger.ts';
import { scale } from './packages/scale.ts';
import { sqliteLarge } from './packages/sqlite-large.ts';
import { sqlitePostgresql } from './packages/sqlite-postgresql.ts';
import { tables } from './packages/tables.ts';
import { views } from './packages/views.ts';
import { durableWrites } from './scenarios/durable-writes.ts';
import { overload } from './scenarios/overload.ts';
import { peers } from './scenarios/peers.ts';
import { watches } from './scenarios/watches.ts';
import { writeCost } from './scenarios/write-cost.ts';
import type { Scenario } from './support/scenario.ts';

export const DEFAULT_SCENARIOS: readonly Scenario[] = [durableWrites];

export const SCENARIOS: readonly Scenario[] = [
  ...DEFAULT_SCENARIOS,
  writeCost,
  views,
  overload,
  watches,
  peers,
  ledger,
  tables,
  etcd,
  follow,
  scale,
  sqlitePostgresql,
  sqliteLarge,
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
