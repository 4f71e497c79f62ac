/**
 * Conformance suites for custom adapters, and a network with fault injection. They work with any test runner.
 *
 * @module zlayer-consensus-testing/conformance
 */

export type { FaultHubOptions } from '../fault-hub/fault-hub.ts';
export { FaultHub } from '../fault-hub/fault-hub.ts';
export type { MessageFilter, PacketDelay } from '../fault-hub/fault-router.ts';
export type { ConformanceCase, ConformanceSuite, NotCovered } from './conformance-suite.ts';
export { runSuite } from './conformance-suite.ts';
export type { CapabilityOptions, Fixture, FixtureCapability, FixtureFault } from './fixture.ts';
export type { LogStoreCorruption, LogStoreFixture, LogStoreSuiteOptions } from './log-store/context.ts';
export { logStoreSuite } from './log-store/suite.ts';
export type { NetworkEndpoint, NetworkFixture, NetworkSuiteOptions } from './network/fixture.ts';
export type { Journal, ReceivedMessage, ReceivedRequest } from './network/recording-handler.ts';
export { RecordingHandler } from './network/recording-handler.ts';
export { networkSuite } from './network/suite.ts';
export type {
  SnapshotStoreCorruption,
  SnapshotStoreFixture,
  SnapshotStoreSuiteOptions,
} from './snapshot-store/context.ts';
export { snapshotStoreSuite } from './snapshot-store/suite.ts';
export type { StateMachineFixture, StateMachineSuiteOptions } from './state-machine/context.ts';
export { stateMachineSuite } from './state-machine/suite.ts';
