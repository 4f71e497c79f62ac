/** Cluster changes, as they are forwarded to the leader. */
import type { JsonValue } from '../core/membership/membership.ts';

/** The names of the methods on nodes and clients. */
export type ChangeName =
  | 'addLearner'
  | 'addVoter'
  | 'changeMembership'
  | 'removeMember'
  | 'transferLeadership'
  | 'acceptClockJump';

/** What a method takes before its options. */
export type ChangeArgs = readonly JsonValue[];

/** The signal and the timeout travel separately. */
export interface ChangeCall {
  readonly type: 'change';
  readonly name: ChangeName;
  readonly args: ChangeArgs;
  readonly options: Readonly<Record<string, JsonValue>>;
}

export function changeCall(name: ChangeName, args: ChangeArgs, options: object): ChangeCall {
  const { signal: _signal, timeoutMs: _timeoutMs, ...rest } = options as Readonly<Record<string, unknown>>;
  const given = Object.entries(rest).filter(([, value]) => value !== undefined);
  // A cast: these are flags and metadata, which the leader checks.
  return { type: 'change', name, args, options: Object.fromEntries(given) as ChangeCall['options'] };
}
