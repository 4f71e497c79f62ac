/** The environment of a component that is tested without a whole node. */

import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { type NodeConfig, resolveNodeConfig } from '../../src/base/config.ts';
import type { Environment } from '../../src/base/environment.ts';
import { Events } from '../../src/base/telemetry/events.ts';
import { RecordingLogger, RecordingObserver } from './fake-ports.ts';
import type { FakeTime } from './fake-time.ts';

type Overrides = Partial<Omit<Environment, 'config'>> & { readonly config?: Partial<NodeConfig> };

/** Returns the environment of node 1. Unless it is replaced, `fail` throws its error. */
export function fakeEnvironment(time: FakeTime, { config, ...overrides }: Overrides = {}): Environment {
  return {
    nodeId: 1,
    config: { ...resolveNodeConfig(), ...config },
    clock: time,
    timers: time,
    random: new SeededRandom(1),
    logger: new RecordingLogger(),
    observer: new RecordingObserver(),
    events: new Events(),
    stopSignal: new AbortController().signal,
    fail: (error) => {
      throw error;
    },
    ...overrides,
  };
}
