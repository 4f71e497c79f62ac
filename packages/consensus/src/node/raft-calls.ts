/** What the calls of an engine take and return. */

import { CALL_OPTIONS, type CallOptions } from '../base/deadline.ts';
import { BOOLEAN, type OptionRules } from '../base/validation.ts';
import type { LogId } from '../core/ids.ts';
import type { ReadPolicy } from '../core/input.ts';
import type { ChangeManner } from '../engine/changes.ts';
import type { ResultMapper } from '../engine/proposals.ts';

/** What became of a write: it is committed, and applied on this node. */
export interface ClientWriteResponse<Response> {
  readonly logId: LogId;
  /** What this node's state machine returned. */
  readonly data: Response;
}

/** How `ensureLinearizable` and `getReadLogId` make sure of the leadership. */
export interface LinearizableOptions extends CallOptions {
  /** `'lease'` trusts clocks up to `clockDriftBound` and needs `leaseReads: true`. Default `'read-index'`. */
  readonly policy?: ReadPolicy | undefined;
}

/** @internal */
export const LINEARIZABLE_OPTIONS: OptionRules<LinearizableOptions> = { ...CALL_OPTIONS, policy: true };
/** @internal */
export const POLICIES: readonly ReadPolicy[] = ['read-index', 'lease'];

/** What becomes of removed voters, and whether to insist. */
export interface ChangeMembershipOptions extends CallOptions, ChangeManner {}

/** @internal */
export const CHANGE_OPTIONS: OptionRules<ChangeMembershipOptions> = {
  ...CALL_OPTIONS,
  retain: BOOLEAN,
  force: BOOLEAN,
};

/** @internal */
export const asWritten: ResultMapper<ClientWriteResponse<unknown>> = (logId, data) => ({ logId, data });
