/** Roles, and the one authorization check that every entry point of every package calls. */

import { types } from 'node:util';
import { type ConsensusError, PermissionDeniedError } from '../errors.ts';

/** All roles, from the least privileged to the most. */
export const ROLES = ['monitor', 'read', 'write', 'admin', 'peer'] as const;

/**
 * The role of a credential. Each role includes the roles listed before it: `monitor` (status and metrics), `read`
 * (queries), `write` (proposals and calls), `admin` (membership and maintenance), `peer` (vote and replicate).
 */
export type Role = (typeof ROLES)[number];

/** An authenticated caller. It contains no secret. */
export interface Identity {
  /**
   * The caller's key in the option `credentials`. Other callers are named `authToken`, `certificate ID` or `anonymous`.
   */
  readonly name: string;
  readonly role: Role;
  /** The IP address from which the caller connected. */
  readonly address: string;
}

/** A call that is about to be authorized. */
export interface AccessCall {
  /** The remote method, such as `propose`, `query` or `removeMember`; or the endpoint, such as `metrics`. */
  readonly method: string;
  /** The least privileged role that may make the call. */
  readonly role: Role;
  /**
   * The decoded request of `propose`, `query` and `call`, or the arguments of an `admin` method; otherwise `undefined`.
   * It comes from the caller and may have any shape.
   */
  readonly argument?: unknown;
  /** The group that the call is for. Only a host of `zlayer-groups` sets it. */
  readonly group?: { readonly kind: string; readonly key: string };
}

/**
 * A hook that can deny a call even though the caller's role allows it. It must be synchronous, and is not called for
 * the role `peer`. Only `true` allows the call. Any other result or an exception denies it.
 */
export type Authorize = (identity: Identity, call: AccessCall) => boolean;

/** What a listener knows about the sender of a call. */
export interface Caller {
  readonly identity: Identity;
  /** True if the caller was admitted without a credential. */
  readonly isAnonymous: boolean;
  /** The listener's `authorize` hook, if it has one. */
  readonly authorize?: Authorize | undefined;
}

/** True if `role` includes `needed`. An unknown role includes nothing, and is included in nothing. */
export function includesRole(role: Role, needed: Role): boolean {
  return ROLES.includes(needed) && ROLES.indexOf(role) >= ROLES.indexOf(needed);
}

/** Returns the caller with at most the given role. */
export function limitRole(caller: Caller, role: Role): Caller {
  return includesRole(caller.identity.role, role) ? { ...caller, identity: { ...caller.identity, role } } : caller;
}

/**
 * Checks the caller's role, but not the `authorize` hook. Call it before decoding a request, and `checkAccess`
 * afterwards.
 * @throws ConsensusError (`PERMISSION_DENIED`)
 */
export function checkRole({ identity }: Caller, { method, role }: AccessCall): void {
  if (!includesRole(identity.role, role)) {
    throw permissionDenied(identity, method, `it has the role ${identity.role}, and the call needs ${role}`);
  }
}

/**
 * Checks the caller's role, and then the application's hook.
 * @throws ConsensusError (`PERMISSION_DENIED`) unless both allow the call
 */
export function checkAccess(caller: Caller, call: AccessCall): void {
  checkRole(caller, call);
  requireAllowed(caller, call, askHook(caller, call));
}

/** The placeholder result of a hook that runs on another thread. `checkAccess` treats it as a denial. */
export class PendingDecision {
  /** Rejects unless the hook allows the call. */
  readonly allowed: Promise<void>;

  constructor(allowed: Promise<void>) {
    // Avoid an unhandled rejection: nothing awaits the promise if the call is denied for another reason first.
    allowed.catch(() => undefined);
    this.allowed = allowed;
  }
}

/**
 * Like `checkAccess`, but the hook may run on another thread.
 * @returns `null` if all calls are allowed, or a promise that the caller must await before it proceeds
 * @throws ConsensusError (`PERMISSION_DENIED`), also from that promise
 */
export function requestAccess(caller: Caller, calls: readonly AccessCall[]): Promise<unknown> | null {
  const pending: Promise<void>[] = [];
  for (const call of calls) {
    checkRole(caller, call);
    const result = askHook(caller, call);
    if (result instanceof PendingDecision) {
      pending.push(result.allowed);
    } else {
      requireAllowed(caller, call, result);
    }
  }
  return pending.length === 0 ? null : Promise.all(pending);
}

function askHook({ identity, authorize }: Caller, call: AccessCall): unknown {
  if (authorize === undefined || identity.role === 'peer') {
    return true;
  }
  try {
    return authorize(identity, call);
  } catch (cause) {
    throw permissionDenied(identity, call.method, 'the authorize hook threw', cause);
  }
}

function requireAllowed({ identity }: Caller, call: AccessCall, result: unknown): void {
  if (types.isPromise(result)) {
    // Ignore a later rejection of the promise, which would be unhandled and end the process.
    result.catch(() => undefined);
    throw permissionDenied(identity, call.method, 'the authorize hook must be synchronous');
  }
  if (result !== true) {
    throw permissionDenied(identity, call.method, 'the authorize hook denied it');
  }
}

/** Returns the error for a caller that may not call `method`. */
export function permissionDenied({ name }: Identity, method: string, reason: string, cause?: unknown): ConsensusError {
  return new PermissionDeniedError(`"${name}" may not call ${method}: ${reason}`, cause);
}
