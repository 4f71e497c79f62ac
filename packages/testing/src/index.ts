/**
 * The test kit for zlayer-consensus: a simulated cluster for testing `apply`, conformance suites for custom adapters,
 * a network with fault injection, and a linearizability checker. It works with any test runner.
 *
 * @module zlayer-consensus-testing
 */
export type { TestCluster, TestClusterOptions, TestClusterSettings } from './cluster/test-cluster.ts';
export { startTestCluster } from './cluster/test-cluster.ts';
export type { TestRelease } from './cluster/test-machine.ts';
export type { ConformanceCase, ConformanceSuite, NotCovered } from './conformance/conformance-suite.ts';
export { runSuite } from './conformance/conformance-suite.ts';
export type { CapabilityOptions, Fixture, FixtureCapability, FixtureFault } from './conformance/fixture.ts';
export type { LogStoreCorruption, LogStoreFixture, LogStoreSuiteOptions } from './conformance/log-store/context.ts';
export { logStoreSuite } from './conformance/log-store/suite.ts';
export type { NetworkEndpoint, NetworkFixture, NetworkSuiteOptions } from './conformance/network/fixture.ts';
export type { Journal, ReceivedMessage, ReceivedRequest } from './conformance/network/recording-handler.ts';
export { RecordingHandler } from './conformance/network/recording-handler.ts';
export { networkSuite } from './conformance/network/suite.ts';
export type {
  SnapshotStoreCorruption,
  SnapshotStoreFixture,
  SnapshotStoreSuiteOptions,
} from './conformance/snapshot-store/context.ts';
export { snapshotStoreSuite } from './conformance/snapshot-store/suite.ts';
export type { StateMachineFixture, StateMachineSuiteOptions } from './conformance/state-machine/context.ts';
export { stateMachineSuite } from './conformance/state-machine/suite.ts';
export type { FaultHubOptions } from './fault-hub/fault-hub.ts';
export { FaultHub } from './fault-hub/fault-hub.ts';
export type { MessageFilter, PacketDelay } from './fault-hub/fault-router.ts';
export type { CheckLimits } from './linearizability/check-linearizability.ts';
export { checkLinearizability, DEFAULT_CHECK_LIMITS } from './linearizability/check-linearizability.ts';
export type {
  CheckResult,
  CheckStatistics,
  Linearization,
  ShownOperation,
  ShownStep,
  ShownViolation,
  UndecidedPartition,
} from './linearizability/check-result.ts';
export type { HistoryEvent, HistoryRecorderOptions, OpenOperation } from './linearizability/history.ts';
export { formatEvent, formatHistory, HistoryRecorder, operationsOf, parseHistory } from './linearizability/history.ts';
export type { HeldValue, Model, Partition, Precision, StateParts, StateValues, Step } from './linearizability/model.ts';
export { accepted, groupByKey, perKey, REJECTED } from './linearizability/model.ts';
export type { CounterInput, CounterOutput } from './linearizability/models/counter.ts';
export { counterModel } from './linearizability/models/counter.ts';
export type { KeyValueState } from './linearizability/models/key-value.ts';
export { keyValueModel } from './linearizability/models/key-value.ts';
export type { KeyValueInput, KeyValueOutput, ListedEntries } from './linearizability/models/key-value-operations.ts';
export type {
  CasRegisterInput,
  CasRegisterOutput,
  RegisterInput,
  RegisterOutput,
} from './linearizability/models/register.ts';
export { casRegisterModel, registerModel } from './linearizability/models/register.ts';
export type { Scalar } from './linearizability/models/scalar.ts';
export type {
  Call,
  FailedOperation,
  OkOperation,
  Operation,
  ProcessId,
  UnknownOperation,
} from './linearizability/operation.ts';
export type { TimelineOptions } from './linearizability/render/timeline.ts';
export { formatViolation, renderTimeline } from './linearizability/render/timeline.ts';
export type { TimelineSvgOptions } from './linearizability/render/timeline-svg.ts';
export { renderTimelineSvg } from './linearizability/render/timeline-svg.ts';
export type { LimitReached } from './linearizability/search/limits.ts';
