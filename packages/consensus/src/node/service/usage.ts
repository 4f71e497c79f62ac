/** What the application does with a node, for its status and its metrics. */

import type { CommandUsage } from '../../base/telemetry/command-tallies.ts';
import type { Runtime } from '../runtime/runtime.ts';

/** The commands, watches and idempotency keys on one node or host. */
export interface Usage {
  /** Every command of the application, including the internal ones. */
  readonly commands: readonly CommandUsage[];
  /** The watches of queries that the node serves. One that has ended may count for a few more seconds. */
  readonly watchCount: number;
  /**
   * The stored idempotency keys, including expired ones that later keys will replace; `null` without an application. A
   * host counts those of its awake replicas.
   */
  readonly keyCount: number | null;
}

/** Also works on a stopped node. @internal */
export function usageOf({ registry, extensions }: Runtime): Usage {
  const { watchCount, keyCount, groups } = extensions.current;
  return {
    commands: groups.commandUsage?.() ?? registry.commands.read(),
    watchCount: watchCount?.() ?? 0,
    keyCount: keyCount?.() ?? null,
  };
}
