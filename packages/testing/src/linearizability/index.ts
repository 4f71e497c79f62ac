/**
 * Records a history of client calls, checks that it is linearizable, and draws a violation.
 *
 * @module zlayer-consensus-testing/linearizability
 */
export type { CheckLimits } from './check-linearizability.ts';
export { checkLinearizability, DEFAULT_CHECK_LIMITS } from './check-linearizability.ts';
export type {
  CheckResult,
  CheckStatistics,
  Linearization,
  ShownOperation,
  ShownStep,
  ShownViolation,
  UndecidedPartition,
} from './check-result.ts';
export type { HistoryEvent, HistoryRecorderOptions, OpenOperation } from './history.ts';
export { formatEvent, formatHistory, HistoryRecorder, operationsOf, parseHistory } from './history.ts';
export type { HeldValue, Model, Partition, Precision, StateParts, StateValues, Step } from './model.ts';
export { accepted, groupByKey, perKey, REJECTED } from './model.ts';
export type { CounterInput, CounterOutput } from './models/counter.ts';
export { counterModel } from './models/counter.ts';
export type { KeyValueState } from './models/key-value.ts';
export { keyValueModel } from './models/key-value.ts';
export type { KeyValueInput, KeyValueOutput, ListedEntries } from './models/key-value-operations.ts';
export type {
  CasRegisterInput,
  CasRegisterOutput,
  RegisterInput,
  RegisterOutput,
} from './models/register.ts';
export { casRegisterModel, registerModel } from './models/register.ts';
export type { Scalar } from './models/scalar.ts';
export type {
  Call,
  FailedOperation,
  OkOperation,
  Operation,
  ProcessId,
  UnknownOperation,
} from './operation.ts';
export type { TimelineOptions } from './render/timeline.ts';
export { formatViolation, renderTimeline } from './render/timeline.ts';
export type { TimelineSvgOptions } from './render/timeline-svg.ts';
export { renderTimelineSvg } from './render/timeline-svg.ts';
export type { LimitReached } from './search/limits.ts';
