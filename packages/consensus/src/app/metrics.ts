/** The metrics of an application's timers and effects. */

import { type MetricSpec, one } from '../base/telemetry/metric-spec.ts';
import type { AppStatus } from '../base/telemetry/metrics.ts';

export function appMetrics(status: () => AppStatus): readonly MetricSpec[] {
  const effects = (stage: 'pending' | 'failing' | 'dead', description: string): MetricSpec => ({
    name: `effects.${stage}`,
    type: 'gauge',
    unit: '{effect}',
    description,
    attribute: 'effect',
    read: () => status().effects.map((effect) => [effect.name, effect[stage]]),
  });
  return [
    {
      name: 'timers.pending',
      type: 'gauge',
      unit: '{timer}',
      description: 'The pending timers of the application.',
      read: () => one(status().pendingTimers),
    },
    effects('pending', 'The effects that are waiting or running, and have not failed.'),
    effects('failing', 'The effects that have failed and will be retried.'),
    effects('dead', 'The dead letters: effects that are no longer retried, and failed commands.'),
  ];
}
